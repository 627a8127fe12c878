package local

import (
	"cmp"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/servertime"
)

type testRow = Row[int, int]

// testTier is a tier with typed access to its rows.
type testTier struct{ *Tier }

// newTestTier returns a tier with the given limits. Zero selects a limit that no test reaches.
func newTestTier(t testing.TB, entries, bytes int64) *testTier {
	l := New(cmp.Or(entries, 100_000), cmp.Or(bytes, 64<<20), servertime.NewClock(), Stamps{new(Generations), new(CacheGeneration)}, Rows{
		KeyOf:   func(e *Entry) Key { return KeyOf[int](e) },
		SameKey: func(a, b Key) bool { return *a.(*int) == *b.(*int) },
		Version: func(*Entry) uint64 { return 0 },
	})
	t.Cleanup(l.Close)
	return &testTier{l}
}

func testHash(key int) uint64 { return uint64(key+1) * 0x9e3779b97f4a7c15 }

func (l *testTier) testEntry(hash uint64, key, value int) *testRow {
	return &testRow{Keyed[int]{Entry{Stamp: l.stamps.Now(hash), Expires: servertime.Client(time.Hour)}, key}, value}
}

func (l *testTier) Put(hash uint64, row *testRow, cost int64) bool {
	return l.Tier.Put(hash, &row.Entry, cost) == Stored
}

// Get reads without a lock, like a cache's local hit.
func (l *testTier) Get(hash uint64, key int) *testRow {
	if e := l.Find(hash, l.clock.Checked()); e != nil && *KeyOf[int](e) == key {
		l.CountHits(1)
		return (*testRow)(unsafe.Pointer(e))
	}
	return nil
}

func TestPut_IsVisibleAndTheLaterValueWins(t *testing.T) {
	redistest.Slow(t)
	l := newTestTier(t, 0, 0)
	defer l.Close()
	var wg sync.WaitGroup
	for w := range 8 {
		wg.Go(func() {
			for i := range 2000 {
				key := w*2000 + i
				h := testHash(key)
				for value := 1; value <= 3; value++ {
					if !l.Put(h, l.testEntry(h, key, value), 1) {
						t.Errorf("key %d: a fill with room was refused", key)
					}
					if e := l.Get(h, key); e == nil || e.Value != value {
						t.Errorf("key %d: after the fill of %d the tier gives %+v", key, value, e)
					}
				}
			}
		})
	}
	wg.Wait()
}

func TestTier_WarmUpKeepsAllEntriesThatFit(t *testing.T) {
	redistest.Slow(t)
	const n = 40_000 // more than ristretto's write buffer
	l := newTestTier(t, 2*n, 0)
	defer l.Close()
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Go(func() {
			for key := w; key < n; key += 4 {
				l.Put(testHash(key), l.testEntry(testHash(key), key, key), 100)
			}
		})
	}
	wg.Wait()
	kept := 0
	for key := range n {
		if e := l.Get(testHash(key), key); e != nil && e.Value == key {
			kept++
		}
	}
	if kept < n*99/100 {
		t.Fatalf("%d of %d entries were kept", kept, n)
	}
}

func TestTier_InvalidateRejectsEarlierFills(t *testing.T) {
	l := newTestTier(t, 0, 0)
	defer l.Close()
	h := testHash(1)
	before := l.testEntry(h, 1, 1)
	l.Put(h, before, 1)
	l.Invalidate(h)
	if e := l.Get(h, 1); e != nil {
		t.Fatalf("an invalidated key answers %+v", e)
	}
	if l.Put(h, before, 1); l.Get(h, 1) != nil {
		t.Fatal("a fill from before the invalidation is served after it")
	}
	l.Put(h, l.testEntry(h, 1, 2), 1)
	if e := l.Get(h, 1); e == nil || e.Value != 2 {
		t.Fatalf("a fill from after the invalidation is not served: %+v", e)
	}
}

// A load that stores nothing drops the previous entry, but must not drop the only copy of a later write.
func TestTier_DropSparesALaterWrite(t *testing.T) {
	l, h := newTestTier(t, 0, 0), testHash(1)
	load := l.stamps.Now(h)
	if got := l.PutWritten(h, &l.testEntry(h, 1, 1).Entry, 1, func() bool { return true }); got != Stored {
		t.Fatalf("PutWritten = %d", got)
	}
	if l.Drop(h, load); l.Get(h, 1) == nil {
		t.Error("an earlier load dropped the written entry")
	}
	if l.Drop(h, l.stamps.Now(h)); l.Get(h, 1) != nil {
		t.Error("a later load did not drop the entry")
	}
}

func TestTier_GlobalGenerationHidesAllEntries(t *testing.T) {
	l := newTestTier(t, 0, 0)
	defer l.Close()
	for key := range 1000 {
		l.Put(testHash(key), l.testEntry(testHash(key), key, key), 1)
	}
	l.stamps.All.SetUnverified()
	for key := range 1000 {
		if l.Get(testHash(key), key) != nil {
			t.Fatalf("key %d is served after all became unverified", key)
		}
	}
}

func TestTier_ComparesKeysOnHashCollision(t *testing.T) {
	l := newTestTier(t, 0, 0)
	defer l.Close()
	h := testHash(1)
	l.Put(h, l.testEntry(h, 1, 1), 1)
	if e := l.Tier.Get(h, new(2)); e != nil {
		t.Fatalf("key 2 of the same hash gets the entry of key 1: %+v", e)
	}
}

func TestTier_EntriesExpire(t *testing.T) { synctest.Test(t, testExpires) }

func testExpires(t *testing.T) {
	l := newTestTier(t, 0, 0)
	defer l.Close()
	h := testHash(1)
	e := l.testEntry(h, 1, 1)
	e.Expires = servertime.Client(time.Second)
	l.Put(h, e, 1)
	time.Sleep(time.Duration(e.Expires - l.clock.Now() - 1))
	if l.Get(h, 1) == nil {
		t.Fatal("the entry expired early")
	}
	time.Sleep(time.Nanosecond)
	if l.Get(h, 1) != nil {
		t.Fatal("an expired entry was served")
	}
}

func TestTier_SizeIsBounded(t *testing.T) {
	for _, test := range []struct {
		name           string
		entries, bytes int64
		cost           int64
		most           int
	}{
		{"in entries", 100, 0, 1, 100},
		{"in bytes", 10_000, 10_000, 1000, 10},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := newTestTier(t, test.entries, test.bytes)
			defer l.Close()
			for key := range 1000 {
				l.Put(testHash(key), l.testEntry(testHash(key), key, key), test.cost)
			}
			kept := 0
			for key := range 1000 {
				if l.Get(testHash(key), key) != nil {
					kept++
				}
			}
			if kept == 0 || kept > test.most {
				t.Fatalf("%d entries are kept, at most %d may be", kept, test.most)
			}
		})
	}
	t.Run("a value larger than the tier", func(t *testing.T) {
		l := newTestTier(t, 10, 10_000)
		defer l.Close()
		if h := testHash(1); l.Put(h, l.testEntry(h, 1, 1), 10_001) || l.Get(h, 1) != nil {
			t.Fatal("the entry was stored")
		}
	})
}

func TestTier_CloseDuringConcurrentCalls(t *testing.T) {
	redistest.Slow(t)
	for round := range 200 {
		l := newTestTier(t, 1000, 0)
		var wg sync.WaitGroup
		var stop atomic.Bool
		started := make(chan struct{}, 8)
		for w := range 8 {
			wg.Go(func() {
				for i := 0; !stop.Load(); i++ {
					key := i % 50
					h := testHash(key)
					switch (i + w) % 3 {
					case 0:
						l.Put(h, l.testEntry(h, key, i), 1)
					case 1:
						l.Get(h, key)
					case 2:
						l.Invalidate(h)
					}
					if i == round%100 {
						started <- struct{}{}
					} else if i > 100 && i%16 == 0 {
						runtime.Gosched() // otherwise Close waits for the time slices of all eight
					}
				}
			})
		}
		for range 4 {
			<-started
		}
		l.Close()
		if h := testHash(1); l.Put(h, l.testEntry(h, 1, 1), 1) || l.Get(h, 1) != nil {
			t.Fatal("a closed tier keeps entries")
		}
		stop.Store(true)
		wg.Wait()
	}
}

func TestPut_NegativeEntryAndValueReplaceEachOther(t *testing.T) {
	l := newTestTier(t, 100, 0)
	defer l.Close()
	h := testHash(1)
	for n := range 6 {
		e := l.testEntry(h, 1, n)
		e.Negative = n%2 == 1
		if !l.Put(h, e, 1) {
			t.Fatal("the entry was rejected")
		}
		if got := l.Get(h, 1); got != e {
			t.Errorf("after the fill of %d the tier gives %+v", n, got)
		}
	}
	l.Drop(h, l.stamps.Now(h))
	if got := l.Get(h, 1); got != nil {
		t.Errorf("after drop: %+v", got)
	}
}

func BenchmarkGet(b *testing.B) {
	l := newTestTier(b, 0, 0)
	defer l.Close()
	for key := range 10_000 {
		l.Put(testHash(key), l.testEntry(testHash(key), key, key), 1)
	}
	for _, callers := range []int{1, 16} {
		b.Run(fmt.Sprintf("%d callers", callers), func(b *testing.B) {
			b.SetParallelism(max(1, callers/2))
			b.ReportAllocs()
			b.RunParallel(func(pb *testing.PB) {
				for i := 0; pb.Next(); i++ {
					l.Get(testHash(i%10_000), i%10_000)
				}
			})
		})
	}
}
