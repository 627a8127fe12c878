package local

// negatives holds small negative entries under a separate limit, so that a flood of unknown keys evicts no
// values. Its nodes use only the hash, the entry and the chain. Writers hold Tier.mu.
type negatives struct {
	index  index
	limit  int
	cursor uint64
	budget *Budget // may be nil
}

// put stores an entry. At the limit, it replaces an arbitrary other one.
func (t *negatives) put(hash uint64, e *Entry) {
	if n := t.index.find(hash); n != nil {
		n.entry.Store(e)
		return
	}
	t.shrink(t.limit - 1)
	n := &node{hash: hash}
	n.entry.Store(e)
	t.index.add(n)
	t.budget.add(MinEntryBytes)
}

// shrink removes arbitrary entries until at most count are left.
func (t *negatives) shrink(count int) {
	for t.index.count > count {
		t.cursor++
		t.delete(t.index.bucket(t.cursor).Load())
	}
}

// bytes returns the size that counts toward a Budget.
func (t *negatives) bytes() int64 { return int64(t.index.count) * MinEntryBytes }

// delete removes a node, which may be nil.
func (t *negatives) delete(n *node) {
	if n != nil {
		t.index.remove(n)
		t.budget.add(-MinEntryBytes)
	}
}
