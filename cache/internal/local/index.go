package local

import (
	"sync"
	"sync/atomic"
)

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

// index is a chained hash table with one writer at a time. Readers take no lock, unless they miss while it grows.
// It must be initialized with init.
type index struct {
	table   atomic.Pointer[table]
	growing sync.RWMutex
	_       [64]byte // keeps count off the readers' cache line
	count   int
}

type table struct {
	heads []atomic.Pointer[node]
	moved atomic.Bool // its nodes are moving or have moved to the next table, so its chains may be incomplete
}

const initialBuckets = 16

func (x *index) init() { x.table.Store(&table{heads: make([]atomic.Pointer[node], initialBuckets)}) }

func (x *index) buckets() uint64 { return uint64(len(x.table.Load().heads)) }

func (x *index) bucket(hash uint64) *atomic.Pointer[node] { return x.table.Load().bucket(hash) }

func (t *table) bucket(hash uint64) *atomic.Pointer[node] {
	return &t.heads[hash&uint64(len(t.heads)-1)]
}

func (t *table) find(hash uint64) *node {
	n := t.bucket(hash).Load()
	for n != nil && n.hash != hash {
		n = n.chain.Load()
	}
	return n
}

func (x *index) find(hash uint64) *node {
	t := x.table.Load()
	if n := t.find(hash); n != nil || !t.moved.Load() {
		return n
	}
	x.growing.RLock()
	defer x.growing.RUnlock()
	return x.table.Load().find(hash)
}

func (x *index) add(n *node) {
	x.count++
	if uint64(x.count+x.count/4) > x.buckets() {
		x.grow()
	}
	head := x.bucket(n.hash)
	n.chain.Store(head.Load())
	head.Store(n)
}

// grow splits each chain in two. The nodes keep their order, so a concurrent reader cannot loop.
func (x *index) grow() {
	x.growing.Lock()
	defer x.growing.Unlock()
	old := x.table.Load()
	size := uint64(len(old.heads))
	next := &table{heads: make([]atomic.Pointer[node], 2*size)}
	old.moved.Store(true)
	for i := range size {
		tails := [2]*atomic.Pointer[node]{&next.heads[i], &next.heads[i+size]}
		for n := old.heads[i].Load(); n != nil; n = n.chain.Load() {
			half := min(1, n.hash&size)
			tails[half].Store(n)
			tails[half] = &n.chain
		}
		tails[0].Store(nil)
		tails[1].Store(nil)
	}
	x.table.Store(next)
}

// remove leaves n.chain intact for readers that are passing through n.
func (x *index) remove(n *node) {
	link := x.bucket(n.hash)
	for link.Load() != n {
		link = &link.Load().chain
	}
	link.Store(n.chain.Load())
	x.count--
}
