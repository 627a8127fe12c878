package local

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// An entry on its way to ristretto is neither lost nor revived.
func TestWindow_ChangeDuringMove(t *testing.T) {
	const key = 1
	hash := testHash(key)
	for name, end := range map[string]struct {
		now  func(l *testTier)
		want int // 0: nothing
	}{
		"a later one replaces it":  {func(l *testTier) { l.Put(hash, l.testEntry(hash, key, 2), 1) }, 2},
		"a larger one replaces it": {func(l *testTier) { l.Put(hash, l.testEntry(hash, key, 2), 1<<20) }, 2},
		"a later one is refused":   {func(l *testTier) { l.Put(hash, l.testEntry(hash, key, 2), l.maxCost+1) }, 0},
		"it is dropped":            {func(l *testTier) { l.Drop(hash, l.stamps.Now(hash)) }, 0},
		"it is invalidated":        {func(l *testTier) { l.Invalidate(hash) }, 0},
		"all is suspect":           {func(l *testTier) { l.stamps.All.SetUnverified() }, 0},
		"it expires":               {func(l *testTier) { l.Last(hash).Expires = l.clock.Now() }, 0},
		"another key has its hash": {func(l *testTier) {
			l.Put(hash, l.testEntry(hash, key+1, 2), 1)
		}, 0},
		"the tier closes": {func(l *testTier) { l.Close() }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestTier(t, 0, 0)
			defer func() {
				if !l.closed.Load() {
					l.Close()
				}
			}()
			l.Put(hash, l.testEntry(hash, key, 1), 1)
			const reads = 100
			for range reads {
				if e := l.Get(hash, key); e == nil || e.Value != 1 {
					t.Fatalf("%+v", e)
				}
			}
			if n := l.Hits(); n != reads {
				t.Errorf("%d hits are counted, of %d", n, reads)
			}
			s := l.store.Load()
			s.offer(s.window.oldest)
			if l.Get(hash, key) == nil {
				t.Fatal("the entry is unreadable while it moves")
			}
			end.now(l)
			s.main.Load().Wait()
			s.applyExits()
			got := 0
			if e := l.Get(hash, key); e != nil {
				got = e.Value
			}
			if got != end.want {
				t.Errorf("%d is served, want %d", got, end.want)
			}
		})
	}
}

// read reports whether a key is a hit, and stores it otherwise.
func read(l *testTier, key int) int {
	if l.Get(testHash(key), key) != nil {
		return 1
	}
	e := l.testEntry(testHash(key), key, key)
	e.Expires += l.clock.Coarse.Load()
	l.Put(testHash(key), e, 1)
	return 0
}

func TestStore_DeadEntriesMakeRoom(t *testing.T) {
	for name, kill := range map[string]func(*testTier){
		"expired":     func(l *testTier) { l.clock.Coarse.Store(servertime.Client(2 * time.Hour)) },
		"invalidated": func(l *testTier) { l.stamps.All.Invalidate() },
	} {
		l := newTestTier(t, 4000, 0)
		defer l.Close()
		for n := range 20 * 4000 {
			read(l, n%4000)
		}
		kill(l)
		hits := 0
		for n := range 5 * 3100 {
			hits += read(l, 10_000+n%3100)
		}
		if hits < 11_000 {
			t.Errorf("%s: %d hits, where an empty tier has 12,400", name, hits)
		}
	}
}

// With LRU, a loop over more keys than fit has no hits. The best policy keeps a fixed subset.
func TestStore_LoopKeepsASubset(t *testing.T) {
	const capacity, cost = 200, 1000
	for _, entries := range []int64{capacity, 20 * capacity} { // the second is bounded by bytes, so its index is sparse
		for _, keys := range []int{220, 280, 600} {
			l, hits := newTestTier(t, entries, capacity*cost), 0
			for n := range 40 * keys {
				if key := n % keys; l.Get(testHash(key), key) == nil {
					l.Put(testHash(key), l.testEntry(testHash(key), key, key), cost)
				} else if n >= 30*keys {
					hits++
				}
			}
			l.Close()
			if hits < 10*capacity*85/100 {
				t.Errorf("%d entries, %d keys: %d hits per loop, want almost %d", entries, keys, hits/10, capacity)
			}
		}
	}
}

// The protection against loops must not keep out a new working set.
func TestStore_LoopOverNewKeysIsAdmitted(t *testing.T) { synctest.Test(t, testLoopOverNewKeys) }

func testLoopOverNewKeys(t *testing.T) {
	l := newTestTier(t, 500, 0)
	defer l.Close()
	for phase := range 3 {
		hits := 0
		for n := range 30 * 400 {
			if hit := read(l, 1000*phase+n%400); n >= 20*400 {
				hits += hit
			}
			if n%32 == 0 {
				synctest.Wait() // ristretto drops the accesses that arrive while its goroutine is behind
			}
		}
		if hits < 10*400*9/10 {
			t.Errorf("phase %d: %d hits in the last %d reads", phase, hits, 10*400)
		}
	}
}

func TestStore_MatchesAMapWithinItsBound(t *testing.T) {
	l, random, model := newTestTier(t, 100, 10_000), rand.New(rand.NewPCG(1, 2)), map[int]*testRow{}
	defer l.Close()
	for n := range 100_000 {
		key := random.IntN(1 + random.IntN(300))
		hash, op := testHash(key), random.IntN(10)
		switch {
		case op < 4:
			model[key] = l.testEntry(hash, key, n)
			model[key].Negative = op == 0
			l.Put(hash, model[key], 10_000/(1+random.Int64N(300)))
		case op == 4:
			delete(model, key)
			l.Drop(hash, l.stamps.Now(hash))
		}
		if e := l.Get(hash, key); e != model[key] && (e != nil || op < 4) || l.Bytes() > 10_000 {
			t.Fatalf("step %d: got %v, want %v; %d bytes", n, e, model[key], l.Bytes())
		}
	}
}
