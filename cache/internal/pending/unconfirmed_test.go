package pending

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// pendingScene runs a scene with pending deletes that last a minute, in a bubble: its time stands
// still but for time.Sleep.
func pendingScene(t *testing.T, scene func(t *testing.T, q *Queue)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		scene(t, New(&Runtime{Clock: servertime.NewClock()}, nil, "test", time.Minute))
	})
}

// arePending checks what is remembered of some keys.
func arePending(t *testing.T, q *Queue, want bool, keys ...string) {
	t.Helper()
	for _, key := range keys {
		if got := q.Has(key); got != want {
			t.Errorf("%s is pending: %v, want %v", key, got, want)
		}
	}
}

func areRemembered(t *testing.T, q *Queue, want int) {
	t.Helper()
	if got := q.Len(); got != want {
		t.Errorf("%d keys are remembered, want %d", got, want)
	}
}

func TestUnconfirmed_InitiallyEmpty(t *testing.T) {
	pendingScene(t, func(t *testing.T, q *Queue) {
		q.Confirm("a", q.Next(), 0)
		arePending(t, q, false, "a", "")
		areRemembered(t, q, 0)
	})
}

// A confirmation clears only what was sent before it, and of no other key.
func TestUnconfirmed_SettledByTheSameOrALaterWrite(t *testing.T) {
	pendingScene(t, func(t *testing.T, q *Queue) {
		earlier, own, later := q.Next(), q.Next(), q.Next()
		q.add(own, store.Cutoff{}, "own")
		q.add(own, store.Cutoff{}, "later")
		q.add(own, store.Cutoff{}, "earlier")
		arePending(t, q, true, "own", "later", "earlier")
		arePending(t, q, false, "other")
		q.Confirm("other", later, 0)
		q.Confirm("earlier", earlier, 0)
		q.Confirm("own", own, 0)
		q.Confirm("later", later, 0)
		arePending(t, q, true, "earlier")
		arePending(t, q, false, "own", "later", "other")
		areRemembered(t, q, 1)
	})
}

// Of two writes of one key that were not confirmed the newer one counts, in whatever order they are
// told.
func TestUnconfirmed_NewerRecordWins(t *testing.T) {
	pendingScene(t, func(t *testing.T, q *Queue) {
		older, middle, newer := q.Next(), q.Next(), q.Next()
		q.add(older, store.Cutoff{}, "rising")
		q.add(newer, store.Cutoff{}, "rising")
		q.add(newer, store.Cutoff{}, "falling")
		q.add(older, store.Cutoff{}, "falling")
		areRemembered(t, q, 2)
		for _, key := range []string{"rising", "falling"} {
			q.Confirm(key, middle, 0)
			arePending(t, q, true, key)
			q.Confirm(key, newer, 0)
			arePending(t, q, false, key)
		}
	})
}

func TestUnconfirmed_RecordsExpire(t *testing.T) {
	pendingScene(t, func(t *testing.T, q *Queue) {
		q.add(q.Next(), store.Cutoff{}, "a")
		time.Sleep(30 * time.Second)
		q.add(q.Next(), store.Cutoff{}, "b")
		q.add(q.Next(), store.Cutoff{}, "again")
		time.Sleep(30*time.Second - 1)
		arePending(t, q, true, "a", "b", "again")
		q.add(q.Next(), store.Cutoff{}, "again")
		time.Sleep(time.Nanosecond)
		arePending(t, q, false, "a")
		arePending(t, q, true, "b", "again")
		time.Sleep(30 * time.Second)
		arePending(t, q, false, "b")
		arePending(t, q, true, "again")
		time.Sleep(time.Minute)
		arePending(t, q, false, "again")
		areRemembered(t, q, 0)
		if q.nonEmpty.Load() {
			t.Error("with nothing pending, each read still takes the lock")
		}
	})
}

// addAllThatIsRemembered adds as many keys as are remembered.
func addAllThatIsRemembered(t *testing.T, q *Queue) (keys []string) {
	t.Helper()
	for i := range maxUnconfirmed {
		keys = append(keys, strconv.Itoa(i))
		q.add(q.Next(), store.Cutoff{}, keys[i])
	}
	areRemembered(t, q, maxUnconfirmed)
	arePending(t, q, true, keys...)
	arePending(t, q, false, "other")
	return keys
}

// What is too much to be remembered is pending for the whole name, as one delete: until that is
// confirmed, or nothing of that time can be in Redis any more.
func TestUnconfirmed_OverflowCoversTheWholeCache(t *testing.T) {
	pendingScene(t, func(t *testing.T, q *Queue) {
		keys := addAllThatIsRemembered(t, q)
		time.Sleep(time.Second)
		if _, over := q.add(q.Next(), store.Cutoff{}, keys[0]); over {
			t.Error("a key that is known finds no room")
		}
		arePending(t, q, false, "other")
		areRemembered(t, q, maxUnconfirmed)

		newest := q.Next()
		if _, over := q.add(newest, store.Cutoff{}, "one more"); !over {
			t.Error("it was not told that all is pending")
		}
		areRemembered(t, q, 0)
		arePending(t, q, true, "one more", "other", keys[0])
		for _, key := range append(keys, "one more", "other") {
			q.Confirm(key, q.Next(), 0)
		}
		q.confirmAll(newest-1, 0)
		arePending(t, q, true, "one more", "other", keys[0]) // one key confirmed is not all
		if _, _, all := q.list(); all != newest {
			t.Errorf("all is pending since write %d, want %d", all, newest)
		}

		time.Sleep(30 * time.Second)
		if _, over := q.add(q.Next(), store.Cutoff{}, "later"); over { // it starts again
			t.Error("an overflow is told of twice")
		}
		time.Sleep(time.Minute - 1)
		arePending(t, q, true, "one more", "other", "later")
		time.Sleep(time.Nanosecond)
		arePending(t, q, false, "one more", "other", "later", keys[0])
		if q.keepRetrying() {
			t.Error("there is something left to try")
		}
	})
}

// One that settles all settles what was pending before it, and nothing newer.
func TestUnconfirmed_SettlingAllSparesNewerRecords(t *testing.T) {
	pendingScene(t, func(t *testing.T, q *Queue) {
		q.add(q.Next(), store.Cutoff{}, "a", "b")
		q.addAll(q.Next())
		sequence := q.Next()
		q.add(q.Next(), store.Cutoff{}, "a")
		q.confirmAll(sequence, 0)
		arePending(t, q, true, "a", "other") // a newer delete is a part of what all add
		q.confirmAll(q.Next(), 0)
		arePending(t, q, false, "a", "b", "other")

		q.add(q.Next(), store.Cutoff{}, "older")
		sequence = q.Next()
		q.add(q.Next(), store.Cutoff{}, "newer")
		q.confirmAll(sequence, 0)
		arePending(t, q, true, "newer")
		arePending(t, q, false, "older", "other")
	})
}

// Of a batch, what is not remembered key by key is pending all the same.
func TestUnconfirmed_OversizedBatchCoversTheWholeCache(t *testing.T) {
	pendingScene(t, func(t *testing.T, q *Queue) {
		keys := make([]string, maxUnconfirmed+2)
		for i := range keys {
			keys[i] = strconv.Itoa(i)
		}
		q.add(q.Next(), store.Cutoff{})
		arePending(t, q, false, keys[0])
		q.add(q.Next(), store.Cutoff{}, keys[:maxUnconfirmed]...)
		arePending(t, q, false, keys[maxUnconfirmed:]...)
		q.add(q.Next(), store.Cutoff{}, keys[maxUnconfirmed-1:]...)
		arePending(t, q, true, keys...)
		arePending(t, q, true, "other")
		areRemembered(t, q, 0)
	})
}

// What has expired takes nobody's place.
func TestUnconfirmed_ExpiredRecordsMakeRoom(t *testing.T) {
	pendingScene(t, func(t *testing.T, q *Queue) {
		addAllThatIsRemembered(t, q)
		time.Sleep(time.Minute)
		q.add(q.Next(), store.Cutoff{}, "one more")
		arePending(t, q, true, "one more")
		arePending(t, q, false, "other", "0")
		areRemembered(t, q, 1)
	})
}

// debtStep is something that happens to the pending deletes, after some time.
type debtStep struct {
	add      bool // or settle
	key      string
	sequence uint64
	pause    time.Duration
}

// Beside each step a table of all that is pending says the same.
func TestUnconfirmed_MatchesAModel(t *testing.T) {
	steps := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) debtStep {
		return debtStep{
			add: rapid.Bool().Draw(t, "add"), key: rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "key"),
			sequence: rapid.Uint64Range(1, 9).Draw(t, "sequence"),
			pause:    time.Duration(rapid.SampledFrom([]int{0, 0, 1, 20, 59, 60}).Draw(t, "pause")) * time.Second,
		}
	}), 1, 40)
	rapid.Check(t, func(check *rapid.T) {
		steps := steps.Draw(check, "steps")
		var err error
		synctest.Test(t, func(*testing.T) {
			q := New(&Runtime{Clock: servertime.NewClock()}, nil, "test", time.Minute)
			table := map[string]record{}
			for i, step := range steps {
				time.Sleep(step.pause)
				now := q.rt.Clock.Now()
				for key, d := range table {
					if d.until <= now {
						delete(table, key)
					}
				}
				// Until somebody asks for it, an expired pending delete may still lend its sequence to the
				// next.
				q.Has(step.key)
				d, pending := table[step.key]
				switch {
				case step.add:
					q.add(step.sequence, store.Cutoff{}, step.key)
					table[step.key] = record{sequence: max(d.sequence, step.sequence), until: now + int64(time.Minute)}
				case pending && d.sequence <= step.sequence:
					delete(table, step.key)
					fallthrough
				default:
					q.Confirm(step.key, step.sequence, 0)
				}
				for _, key := range []string{"a", "b", "c"} {
					if _, want := table[key]; q.Has(key) != want {
						err = fmt.Errorf("after step %d, %+v: %s is pending: %v, want %v", i, step, key, !want, want)
						return
					}
				}
			}
		})
		if err != nil {
			check.Fatal(err)
		}
	})
}

func TestUnconfirmed_ConcurrentUse(t *testing.T) {
	q := New(&Runtime{Clock: servertime.NewClock()}, nil, "test", time.Hour)
	var mu sync.Mutex
	numbers := map[uint64]bool{}
	var wg sync.WaitGroup
	const callers, rounds = 8, 300
	for i := range callers {
		wg.Go(func() {
			own := fmt.Sprint("own", i)
			for range rounds {
				sequence := q.Next()
				mu.Lock()
				numbers[sequence] = true
				mu.Unlock()
				q.add(sequence, store.Cutoff{}, "shared")
				q.add(sequence, store.Cutoff{}, own)
				if !q.Has(own) {
					t.Error("what is pending is not remembered")
				}
				q.Confirm(own, sequence, 0)
				if q.Has(own) {
					t.Error("what was settled is remembered")
				}
				q.Confirm("shared", sequence, 0)
				q.Len()
			}
		})
	}
	wg.Wait()
	if len(numbers) != callers*rounds || q.Next() != callers*rounds+1 {
		t.Errorf("%d writes have %d numbers", callers*rounds, len(numbers))
	}
	q.Confirm("shared", q.Next(), 0)
	if areRemembered(t, q, 0); q.nonEmpty.Load() {
		t.Error("something is pending in the end")
	}
}
