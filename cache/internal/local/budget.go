package local

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
)

// Budget limits the total size of several tiers. They grow freely until it is reached. Then the tier whose memory has
// recently served the fewest hits per byte gives some up, so an idle or scanned cache yields to one that is useful.
type Budget struct {
	limit int64
	used  atomic.Int64

	mu      sync.Mutex // taken before that of a tier
	members []*member  // guarded by mu
	evicted int64      // guarded by mu; the bytes since the hits were last halved
}

// member is a tier that has stored an entry.
type member struct {
	tier    *Tier
	counted uint64  // the tier's hits that are included in recent
	recent  float64 // hits
}

const (
	// One part in evictShare of the limit is freed at once, because choosing a tier reads the counters of all.
	evictShare = 128
	// Hits count half after one part in halfLifeShare of the limit has been evicted.
	halfLifeShare = 4
	// A tier with less than one part in floorShare of an equal share is spared, so that a new one can earn hits.
	floorShare = 4
	// storesPerHit is how many stored entries count like a hit. A tier that never has hits thus displaces an idle one.
	storesPerHit = 16
	// A tier frees its tables below one part in closeMainShare of its own limit. The distance from windowShare keeps it
	// from allocating them again soon.
	closeMainShare = 8
)

// NewBudget returns a budget of the given number of bytes.
func NewBudget(limit int64) *Budget { return &Budget{limit: limit} }

// Share makes a tier count toward a budget, which may be nil. It must be called before use.
func (l *Tier) Share(b *Budget) { l.budget = b }

// enforce evicts entries until the budget is met. It follows a Put of the given size into a tier, which must not be locked.
func (b *Budget) enforce(grown *Tier, added int64) {
	if b.used.Load() <= b.limit && grown.inBudget.Load() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !grown.closed.Load() && !grown.inBudget.Swap(true) {
		b.members = append(b.members, &member{tier: grown})
	}
	for b.used.Load() > b.limit {
		victim := b.victimLocked(grown, added)
		if victim == nil {
			victim = b.victimLocked(grown, 0)
		}
		if victim == nil { // the excess belongs to a tier that is about to join
			return
		}
		b.evicted += victim.evictBytes(1 + b.limit/evictShare)
		if b.evicted >= b.limit/halfLifeShare {
			b.evicted = 0
			for _, m := range b.members {
				m.recent /= 2
			}
		}
	}
}

// victimLocked chooses the tier to evict from. The floor of grown is raised by the spared bytes, so that a large entry
// is not evicted by its own insertion.
func (b *Budget) victimLocked(grown *Tier, spared int64) (victim *Tier) {
	lowest := math.Inf(1)
	for _, m := range b.members {
		hits := m.tier.Hits() + m.tier.Stored.Load()/storesPerHit
		m.recent = m.recent + float64(hits-m.counted)
		m.counted = hits
		floor := b.limit / int64(floorShare*len(b.members))
		if m.tier == grown {
			floor += spared
		}
		if bytes := m.tier.budgetBytes(); bytes > floor && m.recent/float64(bytes) < lowest {
			victim = m.tier
			lowest = m.recent / float64(bytes)
		}
	}
	return victim
}

// remove forgets a closed tier.
func (b *Budget) remove(l *Tier) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.members = slices.DeleteFunc(b.members, func(m *member) bool { return m.tier == l })
}

// evictBytes evicts about the given number of bytes, and returns how many that were. Both regions
// contribute in proportion, each in CLOCK order.
func (l *Tier) evictBytes(bytes int64) (evicted int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.store.Load()
	if s == nil {
		return 0
	}
	if surplus := s.negatives.bytes() - s.bytes/negativeShare; surplus > 0 { // unknown keys must not displace values
		count := 1 + (min(surplus, bytes)-1)/MinEntryBytes
		s.negatives.shrink(s.negatives.index.count - int(count))
		return count * MinEntryBytes
	}
	before := s.bytes
	s.applyExits()
	if l.onlyCopies && s.valuePurge.due(bytes, s.maxCost, s.maxCost, l.clock.Coarse.Load()) {
		s.purge(&s.index, s.delete)
	}
	if left := bytes - (before - s.bytes); left > 0 && s.bytes > 0 {
		keep := 1 - min(1, float64(left)/float64(s.bytes))
		s.shrinkMain(int64(keep * float64(s.cost-s.window.cost)))
		s.shrinkWindow(max(0, before-bytes))
	}
	if s.main.Load() != nil && s.cost < s.maxCost/closeMainShare {
		l.withoutRecording(s.closeMain)
	}
	return before - s.bytes
}

// shrinkWindow evicts from the window until it is empty or the store has at most the given number of bytes.
func (s *store) shrinkWindow(bytes int64) {
	for chances := s.window.count; s.bytes > bytes && s.window.oldest != nil; chances-- {
		if n := s.window.oldest; chances > 0 && n.takeHit() && !s.dead(n.entry.Load()) {
			s.window.remove(n)
			s.window.push(n)
		} else {
			s.evict(n, windowRegion)
		}
	}
}

// addBytes records a change of the store's size.
func (s *store) addBytes(delta int64) {
	s.bytes += delta
	s.budget.add(delta)
}

// add records a change of the total size. b may be nil.
func (b *Budget) add(delta int64) {
	if b != nil {
		b.used.Add(delta)
	}
}

// budgetBytes is Bytes including the small negative entries.
func (l *Tier) budgetBytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.store.Load(); s != nil {
		return s.bytes + s.negatives.bytes()
	}
	return 0
}
