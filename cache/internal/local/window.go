package local

// window is a queue of new entries. ristretto admits by frequency, so on its own it would reject keys
// that are read in one burst, such as a new order.
type window struct {
	oldest, newest *node
	cost           int64
	count          int
}

func (w *window) push(n *node) {
	n.inWindow = true
	n.older = w.newest
	if w.newest == nil {
		w.oldest = n
	} else {
		w.newest.newer = n
	}
	w.newest = n
	w.cost += n.cost
	w.count++
}

func (w *window) remove(n *node) {
	if n.older == nil {
		w.oldest = n.newer
	} else {
		n.older.newer = n.newer
	}
	if n.newer == nil {
		w.newest = n.older
	} else {
		n.newer.older = n.older
	}
	n.inWindow = false
	n.older = nil
	n.newer = nil
	w.cost -= n.cost
	w.count--
}

// ghosts remembers evicted keys, to decide their admission and the size of the window when they
// return. Keys that share a slot replace each other. It is nil until there is a main region.
type ghosts []ghost

type ghost struct {
	fingerprint uint16
	from        region
	used        uint32 // the time of its last use, or of its eviction from the main region
}

type region uint8

const (
	windowRegion region = iota
	mainRegion
)

func (g ghosts) slot(hash uint64) (slot *ghost, fingerprint uint16) {
	return &g[hash&uint64(len(g)-1)], uint16(hash>>48) | 1
}

func (g ghosts) add(hash uint64, from region, used uint32) {
	if g != nil {
		slot, fingerprint := g.slot(hash)
		*slot = ghost{fingerprint, from, used}
	}
}

func (g ghosts) take(hash uint64) (ghost, bool) {
	if g == nil {
		return ghost{}, false
	}
	slot, fingerprint := g.slot(hash)
	if slot.fingerprint != fingerprint {
		return ghost{}, false
	}
	slot.fingerprint = 0
	return *slot, true
}
