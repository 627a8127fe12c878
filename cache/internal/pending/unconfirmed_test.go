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

// withQueue runs f in fake time, with a queue that retains records for a minute.
func withQueue(t *testing.T, f func(t *testing.T, q *Queue)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f(t, New(&Runtime{Clock: servertime.NewClock()}, nil, "test", time.Minute))
	})
}

// checkPending checks whether each of the keys is pending.
func checkPending(t *testing.T, q *Queue, want bool, keys ...string) {
	t.Helper()
	for _, key := range keys {
		if got := q.Has(key); got != want {
			t.Errorf("%s is pending: %v, want %v", key, got, want)
		}
	}
}

func checkLen(t *testing.T, q *Queue, want int) {
	t.Helper()
	if got := q.Len(); got != want {
		t.Errorf("%d keys are pending, want %d", got, want)
	}
}

func TestUnconfirmed_InitiallyEmpty(t *testing.T) {
	withQueue(t, func(t *testing.T, q *Queue) {
		q.Confirm("a", q.Next(), at(0))
		checkPending(t, q, false, "a", "")
		checkLen(t, q, 0)
	})
}

// A confirmation clears only the records of its key that are not newer.
func TestUnconfirmed_ConfirmedBySameOrLaterWrite(t *testing.T) {
	withQueue(t, func(t *testing.T, q *Queue) {
		earlier, own, later := q.Next(), q.Next(), q.Next()
		q.add(own, store.Cutoff{}, "own")
		q.add(own, store.Cutoff{}, "later")
		q.add(own, store.Cutoff{}, "earlier")
		checkPending(t, q, true, "own", "later", "earlier")
		checkPending(t, q, false, "other")
		q.Confirm("other", later, at(0))
		q.Confirm("earlier", earlier, at(0))
		q.Confirm("own", own, at(0))
		q.Confirm("later", later, at(0))
		checkPending(t, q, true, "earlier")
		checkPending(t, q, false, "own", "later", "other")
		checkLen(t, q, 1)
	})
}

// The newer of two unconfirmed writes of a key is kept, in whichever order they are recorded.
func TestUnconfirmed_NewerRecordWins(t *testing.T) {
	withQueue(t, func(t *testing.T, q *Queue) {
		older, middle, newer := q.Next(), q.Next(), q.Next()
		q.add(older, store.Cutoff{}, "rising")
		q.add(newer, store.Cutoff{}, "rising")
		q.add(newer, store.Cutoff{}, "falling")
		q.add(older, store.Cutoff{}, "falling")
		checkLen(t, q, 2)
		for _, key := range []string{"rising", "falling"} {
			q.Confirm(key, middle, at(0))
			checkPending(t, q, true, key)
			q.Confirm(key, newer, at(0))
			checkPending(t, q, false, key)
		}
	})
}

func TestUnconfirmed_RecordsExpire(t *testing.T) {
	withQueue(t, func(t *testing.T, q *Queue) {
		q.add(q.Next(), store.Cutoff{}, "a")
		time.Sleep(30 * time.Second)
		q.add(q.Next(), store.Cutoff{}, "b")
		q.add(q.Next(), store.Cutoff{}, "again")
		time.Sleep(30*time.Second - 1)
		checkPending(t, q, true, "a", "b", "again")
		q.add(q.Next(), store.Cutoff{}, "again")
		time.Sleep(time.Nanosecond)
		checkPending(t, q, false, "a")
		checkPending(t, q, true, "b", "again")
		time.Sleep(30 * time.Second)
		checkPending(t, q, false, "b")
		checkPending(t, q, true, "again")
		time.Sleep(time.Minute)
		checkPending(t, q, false, "again")
		checkLen(t, q, 0)
		if q.nonEmpty.Load() {
			t.Error("reads take the lock although nothing is pending")
		}
	})
}

// fillQueue adds as many keys as the queue can hold.
func fillQueue(t *testing.T, q *Queue) (keys []string) {
	t.Helper()
	for i := range maxUnconfirmed {
		keys = append(keys, strconv.Itoa(i))
		q.add(q.Next(), store.Cutoff{}, keys[i])
	}
	checkLen(t, q, maxUnconfirmed)
	checkPending(t, q, true, keys...)
	checkPending(t, q, false, "other")
	return keys
}

// An overflow makes the whole cache pending, until that is confirmed or all affected entries have expired.
func TestUnconfirmed_OverflowCoversTheWholeCache(t *testing.T) {
	withQueue(t, func(t *testing.T, q *Queue) {
		keys := fillQueue(t, q)
		time.Sleep(time.Second)
		if _, over := q.add(q.Next(), store.Cutoff{}, keys[0]); over {
			t.Error("adding a known key caused an overflow")
		}
		checkPending(t, q, false, "other")
		checkLen(t, q, maxUnconfirmed)

		newest := q.Next()
		if _, over := q.add(newest, store.Cutoff{}, "one more"); !over {
			t.Error("the overflow was not reported")
		}
		checkLen(t, q, 0)
		checkPending(t, q, true, "one more", "other", keys[0])
		for _, key := range append(keys, "one more", "other") {
			q.Confirm(key, q.Next(), at(0))
		}
		q.confirmAll(newest-1, at(0))
		checkPending(t, q, true, "one more", "other", keys[0]) // confirming one key does not confirm everything
		if _, _, all := q.list(false); all != newest {
			t.Errorf("everything is pending since write %d, want %d", all, newest)
		}

		time.Sleep(30 * time.Second)
		if _, over := q.add(q.Next(), store.Cutoff{}, "later"); over { // extends the retention
			t.Error("the overflow was reported twice")
		}
		time.Sleep(time.Minute - 1)
		checkPending(t, q, true, "one more", "other", "later")
		time.Sleep(time.Nanosecond)
		checkPending(t, q, false, "one more", "other", "later", keys[0])
		if q.keepRetrying() {
			t.Error("a retry is still scheduled")
		}
	})
}

// Confirming an invalidation of everything clears only the records that precede it.
func TestUnconfirmed_ConfirmAllSparesNewerRecords(t *testing.T) {
	withQueue(t, func(t *testing.T, q *Queue) {
		q.add(q.Next(), store.Cutoff{}, "a", "b")
		q.addAll(q.Next())
		sequence := q.Next()
		q.add(q.Next(), store.Cutoff{}, "a")
		q.confirmAll(sequence, at(0))
		checkPending(t, q, true, "a", "other") // a newer delete was merged into the record for everything
		q.confirmAll(q.Next(), at(0))
		checkPending(t, q, false, "a", "b", "other")

		q.add(q.Next(), store.Cutoff{}, "older")
		sequence = q.Next()
		q.add(q.Next(), store.Cutoff{}, "newer")
		q.confirmAll(sequence, at(0))
		checkPending(t, q, true, "newer")
		checkPending(t, q, false, "older", "other")
	})
}

// The keys of a batch that do not fit are still pending.
func TestUnconfirmed_OversizedBatchCoversTheWholeCache(t *testing.T) {
	withQueue(t, func(t *testing.T, q *Queue) {
		keys := make([]string, maxUnconfirmed+2)
		for i := range keys {
			keys[i] = strconv.Itoa(i)
		}
		q.add(q.Next(), store.Cutoff{})
		checkPending(t, q, false, keys[0])
		q.add(q.Next(), store.Cutoff{}, keys[:maxUnconfirmed]...)
		checkPending(t, q, false, keys[maxUnconfirmed:]...)
		q.add(q.Next(), store.Cutoff{}, keys[maxUnconfirmed-1:]...)
		checkPending(t, q, true, keys...)
		checkPending(t, q, true, "other")
		checkLen(t, q, 0)
	})
}

// Expired records do not count toward MaxKeys.
func TestUnconfirmed_ExpiredRecordsMakeRoom(t *testing.T) {
	withQueue(t, func(t *testing.T, q *Queue) {
		fillQueue(t, q)
		time.Sleep(time.Minute)
		q.add(q.Next(), store.Cutoff{}, "one more")
		checkPending(t, q, true, "one more")
		checkPending(t, q, false, "other", "0")
		checkLen(t, q, 1)
	})
}

// modelStep is an operation on the queue that follows a delay.
type modelStep struct {
	add      bool // otherwise confirm
	key      string
	sequence uint64
	pause    time.Duration
}

// After each step, the queue must agree with a simple map.
func TestUnconfirmed_MatchesAModel(t *testing.T) {
	steps := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) modelStep {
		return modelStep{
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
				// Until a lookup removes it, an expired record passes its sequence number to the next one.
				q.Has(step.key)
				d, pending := table[step.key]
				switch {
				case step.add:
					q.add(step.sequence, store.Cutoff{}, step.key)
					table[step.key] = record{sequence: max(d.sequence, step.sequence), until: now.Add(time.Minute)}
				case pending && d.sequence <= step.sequence:
					delete(table, step.key)
					fallthrough
				default:
					q.Confirm(step.key, step.sequence, at(0))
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
					t.Error("an added key is not pending")
				}
				q.Confirm(own, sequence, at(0))
				if q.Has(own) {
					t.Error("a confirmed key is still pending")
				}
				q.Confirm("shared", sequence, at(0))
				q.Len()
			}
		})
	}
	wg.Wait()
	if len(numbers) != callers*rounds || q.Next() != callers*rounds+1 {
		t.Errorf("%d writes have %d numbers", callers*rounds, len(numbers))
	}
	q.Confirm("shared", q.Next(), at(0))
	if checkLen(t, q, 0); q.nonEmpty.Load() {
		t.Error("keys are still pending at the end")
	}
}
