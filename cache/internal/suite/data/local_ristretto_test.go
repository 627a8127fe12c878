package data

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Ristretto applies writes asynchronously, and can keep a fill instead of a value that was set right after
// it. The local tier must serve the newer value or none.
func TestSet_ReplacesAQueuedLocalFill_Long(t *testing.T) {
	redistest.Slow(t)
	for flooded, rounds := range map[bool]int{false: 400, true: 100} {
		t.Run(fmt.Sprintf("flooded=%v", flooded), func(t *testing.T) {
			in, source := OpenPeer(t, NewNamespace(t)), NewRecords()
			rows := NewCache(t, in, source.Load, cache.Policy{TTL: 10 * time.Minute, LocalTTL: 10 * time.Minute, LocalEntries: 100_000})
			if flooded {
				defer caseFlood(t, rows)()
			}

			key := func(round int) string { return fmt.Sprintf("k%d", round) }
			local := 0
			check := func(round int, when string) {
				t.Helper()
				r, err := rows.GetResult(t.Context(), key(round))
				if err != nil || r.Value.Version != 2 {
					t.Fatalf("round %d, %s: got %+v, %v; the old version was replaced", round, when, r, err)
				}
				if r.Tier == cache.TierLocal {
					local++
				}
			}
			for round := range rounds {
				k := key(round)
				source.Write(k, 1)
				if row, err := rows.Get(t.Context(), k); err != nil || row.Version != 1 {
					t.Fatalf("round %d: got %v, %v", round, row, err)
				}
				// The fill is now in progress. A third of the writes race with it, and the others follow it
				// immediately.
				if round%3 > 0 {
					for end := time.Now().Add(Patience); ; {
						if r, _ := rows.GetResult(t.Context(), k); r.Tier == cache.TierLocal || time.Now().After(end) {
							break
						}
					}
				}
				var err error
				if round%2 == 0 {
					source.Write(k, 2)
					err = rows.Set(t.Context(), k, Record{Key: k, Version: 2})
				} else {
					_, err = rows.Update(t.Context(), k, func(context.Context) (Record, error) {
						source.Write(k, 2)
						return Record{Key: k, Version: 2}, nil
					})
				}
				if err != nil {
					t.Fatalf("round %d: %v", round, err)
				}
				check(round, "immediately")
			}
			if local < rounds*95/100 {
				t.Errorf("the new value was in the local tier after only %d of %d writes", local, rounds)
			}
			local = 0
			for round := range rounds {
				check(round, "at last")
			}
			if local < rounds*95/100 {
				t.Errorf("only %d of %d new values reached the local tier", local, rounds)
			}
		})
	}
}

// caseFlood puts values into the local tier from eight goroutines until stop is called.
func caseFlood(t *testing.T, rows *cache.Cache[string, Record]) (stop func()) {
	var over atomic.Bool
	var flood sync.WaitGroup
	for g := range 8 {
		flood.Go(func() {
			for i := 0; !over.Load(); i++ {
				key := fmt.Sprintf("flood-%d-%d", g, i%500)
				if err := rows.Set(t.Context(), key, Record{Key: key, Version: 1}); err != nil {
					t.Errorf("flood: %v", err)
					return
				}
			}
		})
	}
	return func() {
		over.Store(true)
		flood.Wait()
	}
}

// The local tier must not serve the old value to any Get that begins after Invalidate has returned, not even
// briefly.
func TestInvalidate_TakesEffectLocallyBeforeItReturns_Long(t *testing.T) {
	redistest.Slow(t)
	const workers, keysEach, rounds = 4, 25, 400
	in, source := OpenPeer(t, NewNamespace(t)), NewRecords()
	rows := NewCache(t, in, source.Load, cache.Policy{TTL: 10 * time.Minute})

	// Each worker owns its keys. Concurrent readers keep flights and fills of the same keys in progress.
	key := func(worker, i int) string { return fmt.Sprintf("k%d-%d", worker, i%keysEach) }
	stop, cancel := context.WithCancel(t.Context())
	var readers, writers sync.WaitGroup
	for reader := range 2 {
		readers.Go(func() {
			for i := reader; stop.Err() == nil; i++ {
				_, _ = rows.Get(stop, key(i%workers, i))
			}
		})
	}
	var old, after atomic.Int64
	for w := range workers {
		writers.Go(func() {
			for round := range rounds {
				k, version := key(w, round), round+1
				// Any value filled here or by a reader is older than the next write.
				if _, err := rows.Get(t.Context(), k); err != nil && round >= keysEach {
					t.Errorf("%s: %v", k, err)
					return
				}
				source.Write(k, version)
				if err := rows.Invalidate(t.Context(), k); err != nil {
					t.Errorf("%s: %v", k, err)
					return
				}
				for range 3 {
					row, err := rows.Get(t.Context(), k)
					if err != nil {
						t.Errorf("%s: %v", k, err)
						return
					}
					if after.Add(1); row.Version < version {
						old.Add(1)
					}
				}
			}
		})
	}
	writers.Wait()
	cancel()
	readers.Wait()
	if n := old.Load(); n > 0 {
		t.Errorf("%d of %d reads after Invalidate got the old value", n, after.Load())
	}
	if s := rows.Stats(); s.LocalHits < workers*rounds/2 {
		t.Errorf("only %d local hits, too few to be meaningful: %+v", s.LocalHits, s)
	}
}
