package auditing

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/internal/servertime"
)

// maxAudits limits the keys of a cache that are being audited. Each holds a value, and at most one goroutine.
const maxAudits = 256

// activeKeys holds the hashes of the keys that are being audited. The zero value is ready to use.
type activeKeys struct {
	mu     sync.RWMutex
	hashes map[uint64]bool // guarded by mu
}

func (k *activeKeys) has(hash uint64) bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.hashes[hash]
}

// add reports false if the key is already there, or maxAudits is reached.
func (k *activeKeys) add(hash uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.hashes[hash] || len(k.hashes) >= maxAudits {
		return false
	}
	if k.hashes == nil {
		k.hashes = map[uint64]bool{}
	}
	k.hashes[hash] = true
	return true
}

func (k *activeKeys) remove(hash uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.hashes, hash)
}

// rateLimiter enforces Policy.AuditLimit, with a burst of one second.
type rateLimiter struct {
	full servertime.Atomic[servertime.Client] // when the whole burst will be available again

	windowEnd servertime.Atomic[servertime.Client]
	offered   atomic.Int64 // the sampled hits in this second
	previous  atomic.Int64 // those in the last second that had any
}

// allow reports whether a hit may be audited. Excess hits are dropped at random, because the first keys of a repeated
// batch would otherwise use up the limit every time.
func (l *rateLimiter) allow(now servertime.Client, perSecond int64) bool {
	demand := l.countOffer(now)
	if demand > perSecond && rand.Int64N(demand) >= perSecond {
		return false
	}
	for {
		full := l.full.Load()
		next := max(now, full).Add(time.Second / time.Duration(perSecond))
		if next > now.Add(time.Second) {
			return false
		}
		if l.full.CompareAndSwap(full, next) {
			return true
		}
	}
}

// countOffer counts a sampled hit, and returns the number in the previous window.
func (l *rateLimiter) countOffer(now servertime.Client) (demand int64) {
	end := l.windowEnd.Load()
	if now >= end && l.windowEnd.CompareAndSwap(end, now.Add(time.Second)) {
		l.previous.Store(l.offered.Swap(0))
	}
	l.offered.Add(1)
	return l.previous.Load()
}

// Slots limits the audits of a client to a quarter of its load slots, so that a hung source leaves slots for the
// callers of other caches.
type Slots struct {
	limiter *loadlimit.Limiter
	held    chan struct{} // has an element for each load slot that audits hold
	late    atomic.Int64  // the confirmations that have failed to get one
}

// NewSlots returns the audits' share of a limiter with maxLoads slots.
func NewSlots(limiter *loadlimit.Limiter, maxLoads int) *Slots {
	return &Slots{limiter: limiter, held: make(chan struct{}, max(1, maxLoads/4))}
}

// acquire takes an idle load slot for an audit of a cache. It never waits behind callers. New audits give up while a
// confirmation lacks a slot, so that their queue cannot starve it.
func (s *Slots) acquire(c *base.Cache, confirming bool) bool {
	if !s.awaitTurn(c) {
		return false
	}
	yields := !confirming && s.late.Load() > 0
	if mayAudit(c) && !yields && s.limiter.TryAcquire() {
		return true
	}
	<-s.held
	return false
}

// awaitTurn adds an element to held. It waits briefly behind other audits, because the later reads of a request would
// otherwise never be audited with a small MaxLoads.
func (s *Slots) awaitTurn(c *base.Cache) bool {
	// On a busy machine, the timer below can expire before its select begins, which then chooses at random.
	select {
	case s.held <- struct{}{}:
		return true
	default:
	}

	select {
	case s.held <- struct{}{}:
		return true
	case <-time.After(pollInterval(c)):
	case <-c.Stopping():
	case <-c.Client.Closing:
	}
	return false
}

func (s *Slots) release() {
	s.limiter.Release()
	<-s.held
}

// mayAudit reports whether the audits of a cache may still cause work.
func mayAudit(c *base.Cache) bool { return !c.Ended() && c.Rollout() != base.RolloutOff }
