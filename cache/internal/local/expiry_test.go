package local

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// putUntil stores the keys from first to last, which end at the given times.
func (l *testTier) putUntil(first, last int, expires, staleEnd time.Duration, negative bool) {
	for key := first; key <= last; key++ {
		row := l.testEntry(testHash(key), key, key)
		row.Negative = negative
		row.SetLifetime(servertime.Client(expires), servertime.Client(staleEnd))
		l.Put(testHash(key), row, MinEntryBytes)
	}
}

func TestExpiry_RemovesEntriesWithoutFurtherWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestTier(t, 10_000, 0)
		l.putUntil(1, 100, time.Hour, 0, false)
		l.putUntil(101, 200, time.Second, time.Minute, false)
		l.putUntil(201, 5000, time.Second, 0, false) // some reach the main region
		l.putUntil(5001, 5100, time.Second, 0, true)
		for _, step := range []struct {
			wait time.Duration
			left int64
		}{{time.Second, 5000}, {2 * time.Second, 200}, {time.Minute, 100}, {time.Hour, 0}} {
			synctest.Sleep(step.wait)
			if got := l.Bytes() / MinEntryBytes; got != step.left {
				t.Errorf("%d values after %v, want %d", got, time.Duration(l.clock.Now()), step.left)
			}
		}
		if l.store.Load() != nil {
			t.Error("an empty tier has kept its tables")
		}

		l.putUntil(1, 1, 2*time.Hour, 0, false)
		if l.Get(testHash(1), 1) == nil {
			t.Error("the tier does not work after it was empty")
		}
		synctest.Sleep(time.Hour)
		if l.Bytes() != 0 {
			t.Error("the timer was not set again")
		}
	})
}
