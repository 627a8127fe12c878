package local

// The sweep walks through the index. It removes the dead entries of the main region, which ristretto
// would retain for their past frequency, and samples the idle time of the live ones.

const (
	sweepEvery = 4    // insertions per step while the entries are live
	maxSteps   = 4    // per insertion
	maxEmpty   = 1024 // buckets skipped per step; the index is sparse if the entries are large
)

// reclaim advances the sweep after an insertion. It is slow while the entries are live, because
// examining one costs several CPU cache misses, and speeds up when it finds dead ones.
func (s *store[K, V]) reclaim() {
	if s.recency.now%sweepEvery == 0 {
		s.sweepBacklog++
	}
	steps, before := min(s.sweepBacklog, maxSteps), s.count
	for range steps {
		for n := s.nextBucket(); n != nil; n = n.chain.Load() {
			switch {
			case n.inWindow:
			case s.dead(n.hash, n.entry.Load()):
				s.delete(n)
			default:
				s.recency.sample(n.used.Load())
			}
		}
	}
	s.sweepBacklog = min(s.sweepBacklog-steps+maxSteps*(before-s.count), 4*maxSteps)
}

// shrinkMain evicts from the main region until its cost is at most limit. Only the first pass spares
// entries with recent hits, which readers could otherwise renew forever.
func (s *store[K, V]) shrinkMain(limit int64) {
	for start := s.cursor; s.cost-s.window.cost > limit; {
		for n := s.nextBucket(); n != nil; n = n.chain.Load() {
			if !n.inWindow && (s.dead(n.hash, n.entry.Load()) || !n.takeHit() || s.cursor-start > uint64(len(s.index))) {
				s.evict(n, mainRegion)
				s.main.Del(n.hash)
			}
		}
	}
}

// nextBucket returns the first node of the next occupied bucket, or nil if none is near.
func (s *store[K, V]) nextBucket() *node[K, V] {
	for range maxEmpty {
		s.cursor++
		if n := s.index.bucket(s.cursor).Load(); n != nil {
			return n
		}
	}
	return nil
}
