//go:build !race

package local

import "testing"

// The race detector makes sync.Pool drop items at random, and ristretto then loses access counts.

// A flood of unknown keys must not evict the hot ones, so negative entries have their own share of the tier.
// The test models 12,000 random keys per second and 500 hot keys that are each read four times per second,
// which is six unknown keys per hot read.
func TestTier_NegativeEntriesDoNotEvictHotKeys(t *testing.T) {
	for name, flood := range map[string]struct {
		negative bool
		least    float64
	}{
		"unknown keys":           {true, 0.9},
		"distinct existing keys": {false, 0.9}, // here it is ristretto's admission that decides
	} {
		t.Run(name, func(t *testing.T) {
			l := newTestTier(t, 1000, 0)
			defer l.Close()
			next := 1_000_000
			read := func(key int, negative bool) (hit bool) {
				h := testHash(key)
				if l.Get(h, key) != nil {
					return true
				}
				e := l.testEntry(h, key, key)
				e.Negative = negative
				l.Put(h, e, 1)
				return false
			}
			hits, reads := 0, 0
			for round := range 40 { // ten seconds
				for key := range 500 {
					if hit := read(key, false); round >= 20 {
						reads++
						if hit {
							hits++
						}
					}
					for range 6 {
						next++
						read(next, flood.negative)
					}
				}
			}
			ratio := float64(hits) / float64(reads)
			t.Logf("hot keys: %.3f", ratio)
			if ratio < flood.least {
				t.Errorf("of the hot keys' reads %.3f are hits, want %.2f", ratio, flood.least)
			}
		})
	}
}
