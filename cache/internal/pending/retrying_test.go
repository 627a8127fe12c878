package pending

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// withNamesakes runs a test with the queues of a closed cache and of the one that has replaced it.
func withNamesakes(t *testing.T, test func(old, next *fixture)) {
	withFixture(t, func(old *fixture) {
		old.OfCache = true
		test(old, old.another(old.name, true))
	})
}

// another returns the fixture of a further queue of the same client.
func (f *fixture) another(name string, ofCache bool) *fixture {
	other := &fixture{t: f.t, closing: f.closing, refused: map[string]error{}}
	other.Queue = New(f.rt, other, name, retention)
	other.OfCache = ofCache
	return other
}

func TestNamesakes_SeeEachOthersInvalidationsButSendOnlyTheirOwn(t *testing.T) {
	withNamesakes(t, func(old, next *fixture) {
		old.fail("a")
		next.fail("b")
		checkPending(t, old.Queue, true, "a", "b")
		checkPending(t, next.Queue, true, "a", "b")
		checkPending(t, next.Queue, false, "c")

		old.wantRetry("send a")
		next.want("send b")
		checkPending(t, next.Queue, false, "a", "b")
		old.wantIdle()
		if left := len(old.rt.retrying); left != 0 || old.rt.anyRetrying.Load() {
			t.Errorf("%d names are still listed", left)
		}
	})
}

func TestNamesakes_ExcludeOtherCachesAndTags(t *testing.T) {
	withNamesakes(t, func(old, next *fixture) {
		otherCache, tags := old.another("other", true), old.another(old.name, false)
		old.fail()
		checkPending(t, next.Queue, true, "a")
		checkPending(t, otherCache.Queue, false, "a")
		checkPending(t, tags.Queue, false, "a")

		old.wantRetry("send all")
		tags.fail("a")
		checkPending(t, next.Queue, false, "a")
	})
}

func TestNamesakes_OnlyALaterWriteCancelsARetry(t *testing.T) {
	withNamesakes(t, func(old, next *fixture) {
		earlierWrite := next.Next()
		old.fail("a", "b")
		next.Confirm("a", earlierWrite, store.Removal{})
		next.wrote("b", serverNow)
		old.wantRetry("send a")
	})
}

// Repeating it would remove the values that are set in between.
func TestNamesakes_AnInvalidationOfEverythingCancelsEarlierOnes(t *testing.T) {
	withNamesakes(t, func(old, next *fixture) {
		old.fail()
		next.submit()
		checkPending(t, next.Queue, false, "a")
		old.wantIdle()
	})
}

// A read may use a value that a replay spares, unless another invalidation covers it.
func TestNamesakes_CombineTheirCutoffs(t *testing.T) {
	withNamesakes(t, func(old, next *fixture) {
		from := old.now()
		old.wrote("a", 10)
		old.Replay(from)
		if _, cutoff := next.Newest("a"); cutoff.Extent.Time() != 10 || cutoff.Replayed == 0 {
			t.Errorf("the cutoff of the replay is %+v", cutoff)
		}
		next.fail()
		if _, cutoff := next.Newest("a"); cutoff.Exact() {
			t.Errorf("%+v spares values from an invalidation of everything", cutoff)
		}
	})
}
