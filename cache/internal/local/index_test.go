package local

import (
	"sync"
	"sync/atomic"
	"testing"
)

// A miss could make a tier that holds the only copies report a value as absent.
func TestIndex_FindsEveryNodeWhileItGrows_Long(t *testing.T) {
	// These hashes share few buckets, so a reader spends its time in a long chain that growth splits.
	hash := func(key int) uint64 { return uint64(key) << 9 }
	for range 50 {
		var x index
		var reader sync.WaitGroup
		var done atomic.Bool
		x.init()
		x.add(&node{hash: hash(1)}) // the end of the chain
		reader.Go(func() {
			for !done.Load() {
				if x.find(hash(1)) == nil {
					t.Error("the first key was not found")
					return
				}
			}
		})
		for key := 2; key < 20_000; key++ {
			x.add(&node{hash: hash(key)})
		}
		done.Store(true)
		reader.Wait()
	}
}
