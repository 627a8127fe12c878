package local

import (
	"sync"
	"testing"
)

// The tables do not count toward the budget, so tiers that were busy in turn must not all keep them.
func TestBudget_ShrunkenTierFreesItsTables(t *testing.T) {
	const entries, cost = 1000, 1000
	budget, tiers := NewBudget(entries*cost), make([]*testTier, 6)
	for i := range tiers {
		tiers[i] = newTestTier(t, entries, entries*cost)
		tiers[i].Share(budget)
		tiers[i].Put(testHash(-2), tiers[i].testEntry(testHash(-2), -2, 0), cost) // makes it count toward the minimum shares
	}
	for round := range 2 * len(tiers) { // the second pass allocates the tables again
		busy, previous := tiers[round%len(tiers)], tiers[(round+len(tiers)-1)%len(tiers)]
		var reader sync.WaitGroup
		for n := range 3 * entries {
			key := round*3*entries + n
			busy.Put(testHash(key), busy.testEntry(testHash(key), key, key), cost)
			reader.Go(func() { previous.Find(testHash(key-3*entries), 0) })
		}
		reader.Wait()
		for i, l := range tiers {
			s := l.store.Load()
			if hasTables := s.main.Load() != nil || s.ghosts != nil; hasTables != (l == busy) {
				t.Fatalf("round %d: tier %d has %d bytes, and tables: %v", round, i, s.bytes, hasTables)
			}
			if l != busy && (s.index.count == 0 || s.window.count != s.index.count || s.window.cost != s.cost) {
				t.Fatalf("round %d: the window of tier %d has %d of its %d entries", round, i, s.window.count, s.index.count)
			}
		}
	}
}
