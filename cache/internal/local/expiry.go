package local

import (
	"math"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// A timer removes expired entries, so that a tier gives up its memory without further writes. It is set only while
// the tier has entries.

const (
	// expiryDelay lets a key that is read again soon keep its place, and lets one pass remove many entries.
	expiryDelay = time.Second
	// pausePerEntry keeps the passes over a large tier below about 0.2% of a core.
	pausePerEntry = 50 * time.Microsecond
	// bucketsPerLock limits how long a pass delays writers.
	bucketsPerLock = 1024

	never = math.MaxInt64
)

// expiry schedules the passes. It is guarded by Tier.mu.
type expiry struct {
	timer     *time.Timer
	earliest  servertime.Client // no entry ends sooner
	notBefore servertime.Client // the end of the pause after the last pass
	running   bool
}

// expireLocked ensures that a pass follows the given end of an entry.
func (l *Tier) expireLocked(end servertime.Client) {
	x := &l.expiry
	if end >= x.earliest {
		return
	}
	x.earliest = end
	if x.running {
		return
	}
	wait := max(end, x.notBefore).Sub(l.clock.Now()) + expiryDelay
	if x.timer == nil {
		x.timer = time.AfterFunc(wait, l.removeExpired)
	} else {
		x.timer.Reset(wait)
	}
}

// removeExpired makes one pass, and frees the store if that leaves it empty.
func (l *Tier) removeExpired() {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.store.Load()
	x := &l.expiry
	if s == nil || x.running {
		return
	}
	x.running = true
	x.earliest = never
	now := l.clock.Now()
	earliest := servertime.Client(never)
	pass := func(table *index, remove func(*node)) {
		for i := uint64(0); i < table.buckets() && !l.closed.Load(); i++ { // growth moves nodes only to later buckets
			for n := table.bucket(i).Load(); n != nil; n = n.chain.Load() {
				if end := n.entry.Load().End(); end <= now {
					remove(n)
				} else {
					earliest = min(earliest, end)
				}
			}
			if (i+1)%bucketsPerLock == 0 {
				l.mu.Unlock()
				l.mu.Lock()
			}
		}
	}
	pass(&s.index, s.delete)
	pass(&s.negatives.index, s.negatives.delete)

	left := s.index.count + s.negatives.index.count
	earliest = min(earliest, x.earliest)
	x.running = false
	x.earliest = never
	x.notBefore = now.Add(time.Duration(left) * pausePerEntry)
	if left == 0 {
		l.freeLocked()
	} else if !l.closed.Load() {
		l.expireLocked(earliest)
	}
}
