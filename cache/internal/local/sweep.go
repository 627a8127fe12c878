package local

import (
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// The sweep walks through the index. It removes the dead entries of the main region, which ristretto
// would retain for their past frequency, and samples the idle time of the live ones.

const (
	sweepEvery = 4    // insertions per step while the entries are live
	maxSteps   = 4    // per insertion
	maxEmpty   = 1024 // buckets skipped per step; the index never shrinks
)

// reclaim advances the sweep after an insertion. It is slow while the entries are live, because
// examining one costs several CPU cache misses, and speeds up when it finds dead ones.
func (s *store) reclaim() {
	if s.recency.now%sweepEvery == 0 {
		s.sweepBacklog++
	}
	steps := min(s.sweepBacklog, maxSteps)
	before := s.index.count
	for range steps {
		for n := s.nextBucket(); n != nil; n = n.chain.Load() {
			switch {
			case n.inWindow:
			case s.dead(n.entry.Load()):
				s.delete(n)
			default:
				s.recency.sample(n.used.Load())
			}
		}
	}
	s.sweepBacklog = min(s.sweepBacklog-steps+maxSteps*(before-s.index.count), 4*maxSteps)
}

// shrinkMain evicts from the main region until its cost is at most limit. Only the first pass spares
// entries with recent hits, which readers could otherwise renew forever.
func (s *store) shrinkMain(limit int64) {
	for start := s.cursor; s.cost-s.window.cost > limit; {
		for n := s.nextBucket(); n != nil; n = n.chain.Load() {
			if n.inWindow {
				continue
			}
			if !s.dead(n.entry.Load()) {
				wasHit := n.takeHit()
				firstPass := s.cursor-start <= s.index.buckets()
				if wasHit && firstPass {
					continue
				}
			}
			s.evict(n, mainRegion)
			s.main.Load().Del(n.hash)
		}
	}
}

// nextBucket returns the first node of the next occupied bucket, or nil if none is near.
func (s *store) nextBucket() *node {
	for range maxEmpty {
		s.cursor++
		if n := s.index.bucket(s.cursor).Load(); n != nil {
			return n
		}
	}
	return nil
}

// purgeSchedule limits the cost of complete passes over a store that stays full of live entries.
type purgeSchedule struct {
	next       servertime.Client
	added      int64  // since the last pass
	generation uint32 // of the cache
}

// observe allows the next pass at once if the whole cache has been invalidated.
func (p *purgeSchedule) observe(generation uint32) {
	if generation != p.generation {
		p.generation = generation
		p.next = 0
	}
}

// due records an addition to a store with the given usage, and reports whether a pass must precede it.
func (p *purgeSchedule) due(added, used, limit int64, now servertime.Client) bool {
	p.added += added
	if used+added <= limit || p.added < limit/32 && now < p.next {
		return false
	}
	p.added = 0
	p.next = now.Add(time.Second)
	return true
}

// purgeIfFull removes all dead entries if a new one would otherwise cause an eviction. The gradual sweep is
// not enough for a tier that holds the only copies.
func (s *store) purgeIfFull(negative bool, cost int64, now servertime.Client) {
	if negative && s.negativePurge.due(1, int64(s.negatives.index.count), int64(s.negatives.limit), now) {
		s.purge(&s.negatives.index, s.negatives.delete)
	}
	if (!negative || cost > 2*MinEntryBytes) && s.valuePurge.due(cost, s.cost, s.maxCost, now) {
		s.purge(&s.index, s.delete)
	}
}

func (s *store) purge(x *index, remove func(*node)) {
	for i := range x.buckets() {
		for n := x.bucket(i).Load(); n != nil; n = n.chain.Load() {
			if s.dead(n.entry.Load()) {
				remove(n)
			}
		}
	}
}
