package local

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/ristretto/v2"
)

// store bounds the total cost of the entries. A new entry starts in the window and is then offered to
// ristretto, which holds the main region and decides on admission and eviction there.
//
// ristretto applies writes asynchronously, so readers use an index over both regions instead. An entry
// stays readable while it moves, and a late move cannot revive or replace anything.
//
// All methods but onExit require Tier.mu.
type store struct {
	index     index
	main      atomic.Pointer[ristretto.Cache[uint64, *node]] // nil until openMain; its methods accept that
	negatives negatives
	recency   recency // its padding keeps the fields above off the writers' cache line

	window                      window
	ghosts                      ghosts
	cost, maxCost, windowTarget int64
	bytes                       int64
	budget                      *Budget        // may be nil
	lost                        *atomic.Uint64 // may be nil; see Tier.Lost
	neverEvicts                 bool           // all entries then stay in the window; see Tier.RefuseWhenFull
	maxEntries                  int64
	cursor                      uint64 // of the sweep through the index
	sweepBacklog                int    // steps
	dead                        func(*Entry) bool
	valuePurge, negativePurge   purgeSchedule

	exitMu sync.Mutex
	exits  []exit // guarded by exitMu
	spare  []exit
}

// exit is a node that ristretto has rejected or evicted.
type exit struct {
	node *node
	from region
}

const (
	MinEntryBytes = 256 // about the smallest cost of an entry
	negativeShare = 8   // the limit of entries divided by that of negative entries
	// minCounters keeps a small tier from resetting its frequency counters too often.
	minCounters = 1 << 12
	// One part in transitShare is reserved for entries that await ristretto's decision.
	transitShare = 64
	// The window starts with one part in windowShare.
	windowShare = 5
	// The main region is opened when one part in headroomShare is left. Each insertion then moves catchUpFactor times its cost
	// there, so the window is at its target before the store is full.
	headroomShare = 4
	catchUpFactor = 8
)

func newStore(entries, maxCost int64, dead func(*Entry) bool) *store {
	s := &store{maxEntries: entries, maxCost: maxCost, dead: dead}
	s.negatives.limit = int(max(64, min(entries, maxCost/MinEntryBytes)/negativeShare))
	s.index.init()
	s.negatives.index.init()
	s.resizeWindow(maxCost / windowShare)
	return s
}

// openMain allocates the tables whose size depends on the limit of entries. They are not needed until the store is nearly full.
func (s *store) openMain() {
	main, err := ristretto.NewCache(&ristretto.Config[uint64, *node]{
		OnEvict:            func(item *ristretto.Item[*node]) { s.onExit(item.Value, mainRegion) },
		OnExit:             func(n *node) { s.onExit(n, windowRegion) }, // follows OnEvict too, and is then ignored
		NumCounters:        max(minCounters, 8*s.maxEntries),
		MaxCost:            s.maxCost,
		BufferItems:        64,
		IgnoreInternalCost: true,
		// Entries expire by our own clock. ristretto's sweep stalls when the wall clock steps forward.
		TtlTickerDurationInSec: int64((10 * 365 * 24 * time.Hour).Seconds()),
	})
	if err != nil {
		panic(err) // only for limits that Policy rejects
	}
	main.UpdateMaxCost(s.mainTarget())
	s.main.Store(main)
	s.ghosts = make(ghosts, 2<<bits.Len64(uint64(s.maxEntries+s.maxEntries/4)))
}

// closeMain undoes openMain, and moves the entries of the main region to the window.
func (s *store) closeMain() {
	s.main.Swap(nil).Close() // joins the goroutine that calls onExit
	s.exits = nil
	s.spare = nil
	s.ghosts = nil
	for i := range s.index.buckets() {
		for n := s.index.bucket(i).Load(); n != nil; n = n.chain.Load() {
			if !n.inWindow {
				s.window.push(n)
			}
		}
	}
	s.resizeWindow(s.maxCost / windowShare)
}

func (s *store) onExit(n *node, from region) {
	if n != nil && n.entry.Load() != nil {
		s.exitMu.Lock()
		defer s.exitMu.Unlock()
		s.exits = append(s.exits, exit{n, from})
	}
}

func (s *store) mainTarget() int64 { return s.maxCost - s.windowTarget - s.maxCost/transitShare }

func (s *store) resizeWindow(target int64) {
	s.windowTarget = min(max(target, s.maxCost/50), s.maxCost-s.maxCost/10)
	s.main.Load().UpdateMaxCost(s.mainTarget())
}

// hasRoom reports whether put would evict nothing.
func (s *store) hasRoom(hash uint64, cost int64) bool {
	if old := s.index.find(hash); old != nil {
		cost -= old.cost
	}
	return s.cost+cost <= s.maxCost
}

// put stores an entry whose cost is at most maxCost.
func (s *store) put(hash uint64, e *Entry, bytes, cost int64) {
	old := s.index.find(hash)
	if old != nil && cost <= old.cost && cost > old.cost-old.cost/4 {
		old.entry.Store(e)
		s.addBytes(bytes - old.bytes)
		old.bytes = bytes
		old.reused = true
		old.rewritten = true
		if old.touch(&s.recency) {
			s.main.Load().Get(hash)
		}
		return
	}
	s.recency.advance(s.index.count)
	n := &node{hash: hash, cost: cost, bytes: bytes, checked: s.recency.now, reused: s.readmit(hash, cost) || old != nil}
	if n.reused {
		s.main.Load().Get(hash) // records the access
	}
	n.used.Store(n.checked)
	n.entry.Store(e)
	s.index.add(n)
	s.window.push(n)
	s.addBytes(bytes)
	s.cost += cost
	s.delete(old)
	if s.neverEvicts {
		return
	}
	s.fillMain(n)
	if s.cost+2*s.maxCost/transitShare > s.maxCost-cost {
		s.reclaim()
	}
	if s.cost > s.maxCost {
		s.makeRoom(n)
	}
}

// fillMain moves other nodes than keep from the window to the main region while that has room. ristretto doubles the memory of a
// small entry, so this begins only when the store is nearly full, and then catches up in small steps.
func (s *store) fillMain(keep *node) {
	if s.main.Load() == nil && !s.nearlyFull() {
		return
	}
	limit := max(s.windowTarget, s.window.cost-catchUpFactor*keep.cost)
	for o := s.window.oldest; o != keep && s.window.cost > limit && s.mainHasRoom(o); o = s.window.oldest {
		s.offer(o)
	}
}

// nearlyFull reports whether evictions may begin soon, at the limit of the store or of its budget.
func (s *store) nearlyFull() bool {
	near := func(used, limit int64) bool { return used >= limit-limit/headroomShare }
	return near(s.cost, s.maxCost) || s.budget != nil && near(s.budget.used.Load(), s.budget.limit)
}

// readmit reports whether a key that was evicted earlier has returned soon enough to be worth a place in
// the main region. It also adapts the window, as in ARC (Megiddo and Modha, FAST 2003): a miss on a key
// that a region has just evicted would have been a hit if that region were slightly larger.
//
// The fractions were chosen on the traces in docs/benchmarks.md.
func (s *store) readmit(hash uint64, cost int64) bool {
	g, ok := s.ghosts.take(hash)
	if !ok {
		return false
	}
	switch distance := s.recency.since(g.used); {
	case g.from == mainRegion:
		if distance <= s.index.count/4 {
			s.resizeWindow(s.windowTarget - cost)
		}
	case distance >= s.recency.cold/2: // the main region makes better use of the space
		s.resizeWindow(s.windowTarget - cost/4)
		return false
	case distance <= s.window.count+s.index.count/8:
		s.resizeWindow(s.windowTarget + cost)
	}
	return true
}

func (s *store) mainHasRoom(n *node) bool {
	return s.cost-s.window.cost+n.cost <= s.mainTarget()
}

// makeRoom evicts other nodes than keep until the cost is within the limit. It empties the window in
// bursts, so that it rarely has to wait for ristretto.
func (s *store) makeRoom(keep *node) {
	s.applyExits()
	for s.cost > s.maxCost {
		s.trimWindow(keep)
		if s.cost > s.maxCost {
			s.main.Load().Wait()
			s.applyExits()
			// ristretto shrinks only when it admits an entry.
			s.shrinkMain(min(s.mainTarget(), s.maxCost-keep.cost))
		}
	}
}

// trimWindow shrinks the window to its target, in CLOCK order.
func (s *store) trimWindow(keep *node) {
	for chances := s.index.count; s.window.cost > max(s.windowTarget, keep.cost); chances-- {
		switch n := s.window.oldest; {
		case n == keep || chances > 0 && n.takeHit():
			n.reused = n.reused || n != keep
			s.window.remove(n)
			s.window.push(n)
		case !n.reused && !s.mainHasRoom(n): // a key that was read once is not worth the cost of an offer
			s.evict(n, windowRegion)
		case s.dead(n.entry.Load()):
			s.unlink(n)
		default:
			s.offer(n)
		}
	}
}

func (s *store) offer(n *node) {
	if s.main.Load() == nil {
		s.openMain()
	}
	s.window.remove(n)
	n.rewritten = false
	for !s.main.Load().Set(n.hash, n, n.cost) { // its buffer is full
		s.main.Load().Wait()
	}
}

func (s *store) applyExits() {
	s.exitMu.Lock()
	s.exits, s.spare = s.spare[:0], s.exits
	s.exitMu.Unlock()
	for _, x := range s.spare {
		if n := x.node; n.entry.Load() != nil && !n.inWindow {
			if n.rewritten { // the decision may predate the new value
				s.window.push(n)
				continue
			}
			s.evict(n, x.from)
		}
	}
	clear(s.spare)
}

// evict unlinks a node and remembers its key.
func (s *store) evict(n *node, from region) {
	if s.lost != nil && !s.dead(n.entry.Load()) {
		s.lost.Add(1)
	}
	if from == mainRegion {
		s.ghosts.add(n.hash, from, s.recency.now)
	} else {
		s.ghosts.add(n.hash, from, n.used.Load())
	}
	s.unlink(n)
}

// drop removes the value or negative entry with a hash.
func (s *store) drop(hash uint64) {
	s.delete(s.index.find(hash))
	s.negatives.delete(s.negatives.index.find(hash))
}

// delete removes a node, which may be nil.
func (s *store) delete(n *node) {
	if n == nil {
		return
	}
	inMain := !n.inWindow
	s.unlink(n)
	if inMain {
		s.main.Load().Del(n.hash)
	}
}

func (s *store) unlink(n *node) {
	if n.inWindow {
		s.window.remove(n)
	}
	s.index.remove(n)
	n.entry.Store(nil)
	s.addBytes(-n.bytes)
	s.cost -= n.cost
}
