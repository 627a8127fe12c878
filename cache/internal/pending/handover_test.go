package pending

import (
	"io"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// replace returns the fixture of a queue that succeeds that of f.
func (f *fixture) replace(retention time.Duration) *fixture {
	next := &fixture{t: f.t, closing: f.closing, refused: map[string]error{}}
	next.Queue = New(f.rt, next, "test", retention)
	f.Successor = func() *Queue { return next.Queue }
	return next
}

func TestHandOver_MovesKeysWithTheirCutoffs(t *testing.T) {
	withFixture(t, func(old *fixture) {
		old.fail("a")
		old.remember(old.newRecord(old.Next(), store.OnlyLoaded), "b")
		next := old.replace(retention)
		old.rt.HandOver()
		checkPending(t, old.Queue, false, "a", "b")
		checkPending(t, next.Queue, true, "a", "b")

		next.forget()
		next.wantRetry("send a b@loaded")
		old.wantIdle()
		next.wantIdle()
	})
}

func TestHandOver_MovesAnInvalidationOfEverything(t *testing.T) {
	withFixture(t, func(old *fixture) {
		old.fail()
		next := old.replace(retention)
		old.rt.HandOver()
		next.want("evict all")
		checkPending(t, next.Queue, true, "any")

		next.wantRetry("send all")
		old.wantIdle()
		if old.Remembers() {
			t.Error("the closed queue would replay an invalidation that it has not sent")
		}
	})
}

// The sequence numbers of the closed queue are ahead of those of the new one.
func TestHandOver_AWriteOfTheSuccessorCancelsTheRetry(t *testing.T) {
	withFixture(t, func(old *fixture) {
		old.fail("a")
		old.fail("b")
		next := old.replace(retention)
		earlierWrite := next.Next()
		old.rt.HandOver()
		next.Confirm("a", earlierWrite, store.Removal{})
		next.wrote("b", serverNow)

		next.forget()
		next.wantRetry("send a")
		old.wantIdle()
	})
}

func TestHandOver_MovesALateFailureToTheLatestSuccessor(t *testing.T) {
	withFixture(t, func(old *fixture) {
		second := old.replace(retention)
		third := second.replace(retention)
		old.fail("a")
		third.want("evict a")
		checkPending(t, third.Queue, true, "a")

		second.forget()
		third.wantRetry("send a")
		second.wantIdle()
		old.wantIdle()
	})
}

// The entries of the closed cache can outlive those of the new one.
func TestHandOver_KeepsTheRetention(t *testing.T) {
	for _, keys := range [][]string{{"a"}, nil} {
		withFixture(t, func(old *fixture) {
			next := old.replace(time.Minute)
			next.refuse("*", io.EOF)
			old.fail(keys...)
			next.submit() // an invalidation of everything replaces the record
			time.Sleep(retention - 1)
			checkPending(t, next.Queue, true, "a")
			time.Sleep(1)
			checkPending(t, next.Queue, false, "a")
		})
	}
}

func TestHandOver_LeavesReplays(t *testing.T) {
	withFixture(t, func(old *fixture) {
		from := old.now()
		old.wrote("a", 10)
		old.Replay(from)
		next := old.replace(retention)
		old.rt.HandOver()
		if !old.Replaying() {
			t.Error("the replay has ended before it was sent")
		}
		old.wantSoon("send a@10")
		next.wantIdle()
	})
}
