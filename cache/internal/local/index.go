package local

import "sync/atomic"

// node is a key's position in the store. An update of similar cost reuses it.
type node struct {
	hash  uint64
	entry atomic.Pointer[Entry] // nil once it is removed
	chain atomic.Pointer[node]
	used  atomic.Uint32 // the time of its last use; see recency

	// The remaining fields are guarded by Tier.mu.
	checked      uint32 // the value of used when the window or the sweep last passed it
	inWindow     bool
	reused       bool  // it is likely to be read again, so it is offered to ristretto
	rewritten    bool  // its entry has changed since it left the window
	cost         int64 // bytes, raised to the minimum that enforces the entry limit
	bytes        int64
	older, newer *node // in the window
}

// touch records a use, and reports whether it is the first in the current period.
func (n *node) touch(r *recency) bool {
	end := r.periodEnd.Load()
	return n.used.Load() != end && n.used.Swap(end) != end
}

// takeHit reports whether the node has been read since the previous call.
func (n *node) takeHit() bool {
	last := n.checked
	n.checked = n.used.Load()
	return n.checked != last
}

// index is a chained hash table with lock-free readers and one writer at a time. It never grows,
// because the number of entries is bounded.
type index []atomic.Pointer[node]

func (x index) bucket(hash uint64) *atomic.Pointer[node] {
	return &x[hash&uint64(len(x)-1)]
}

func (x index) find(hash uint64) *node {
	n := x.bucket(hash).Load()
	for n != nil && n.hash != hash {
		n = n.chain.Load()
	}
	return n
}

func (x index) add(n *node) {
	head := x.bucket(n.hash)
	n.chain.Store(head.Load())
	head.Store(n)
}

// remove leaves n.chain intact for readers that are passing through n.
func (x index) remove(n *node) {
	link := x.bucket(n.hash)
	for link.Load() != n {
		link = &link.Load().chain
	}
	link.Store(n.chain.Load())
}
