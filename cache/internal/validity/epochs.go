package validity

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// Epochs tracks the invalidation of a whole cache.
//
// The epoch is a Redis key that holds the server time of the last InvalidateAll, in microseconds.
// Each frame carries the epoch from before its load and is invalid if that is lower than the current
// one, so one command invalidates every key, even on a cluster. A lost epoch restarts from the server
// time, which also invalidates everything.
//
// The epoch is cached while the bus is live. Otherwise each read fetches it in the same round trip.
type Epochs struct {
	Local local.Whole // advances when everything was invalidated, or a message may have been missed
	Redis *store.Tier // must be set before use

	link  *store.Link
	trust time.Duration // how long the epoch is cached without a bus

	known  atomic.Uint64 // the cached epoch, or 0
	readAt atomic.Int64  // when it was read, on the client's clock

	mu      sync.Mutex
	highest uint64 // guarded by mu; the highest epoch ever seen
	// The generations after raisedFrom, up to raisedTo, were started only by the discovery of higher epochs.
	raisedFrom, raisedTo uint32 // guarded by mu
}

// Current returns the local generation and the cached epoch, which is 0 if it must be read.
func (e *Epochs) Current() (since uint32, epoch uint64) {
	if e.link.Offline != nil {
		return e.Local.Now(), 1
	}
	now := e.link.Clock.Checked()
	since, epoch = e.Local.Now(), e.known.Load() // in this order: a generation that has moved never meets an older epoch
	if e.link.Bus == nil && epoch != 0 && now-e.readAt.Load() >= int64(e.trust) {
		epoch = 0
	}
	return since, epoch
}

// cacheable reports whether an epoch that was just read may be reused.
func (e *Epochs) cacheable() bool {
	state := e.link.BusState()
	return state == store.BusLive || state == store.BusDisabled && e.trust > 0
}

// MarkUnverified stops local entries from being served as fresh, because an invalidation may have
// been missed.
func (e *Epochs) MarkUnverified() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.known.Store(0)
	e.Local.Move()
}

// Invalidate invalidates all local entries, including for stale reads.
func (e *Epochs) Invalidate() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.invalidateLocked()
}

func (e *Epochs) invalidateLocked() {
	e.known.Store(0)
	e.Local.Invalidate()
}

// Met records the epoch of a frame, which may reveal an invalidation.
func (e *Epochs) Met(epoch uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if epoch > e.highest {
		e.raiseLocked(epoch)
	}
}

// raiseLocked records a higher epoch, whose message is on its way, lost or already handled.
func (e *Epochs) raiseLocked(epoch uint64) {
	if e.Local.Now() != e.raisedTo {
		e.raisedFrom = e.Local.Now()
	}
	e.invalidateLocked()
	e.highest, e.raisedTo = epoch, e.Local.Now()
}

// observe records an epoch that was requested at time at, under the local generation since. It
// returns the generation and epoch that the request should continue with. If only the discovery
// of epochs advanced the generation, by this request or a concurrent one, that is the new one, because
// the request continues with the highest epoch.
func (e *Epochs) observe(epoch uint64, at int64, since uint32) (now uint32, highest uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now = e.Local.Now()
	unmoved := since == now || now == e.raisedTo && since-e.raisedFrom < e.raisedTo-e.raisedFrom
	nothingMissed := unmoved && e.cacheable()
	if e.highest == 0 {
		e.highest = epoch
	} else if epoch > e.highest {
		e.raiseLocked(epoch)
	}
	if nothingMissed {
		e.readAt.Store(at)
		e.known.Store(e.highest)
	}
	if unmoved {
		since = e.Local.Now()
	}
	return since, e.highest // the stored epoch can be lower if it was lost and the server's clock went back
}

// started records an epoch created by this process, whose Invalidate advanced the generation from
// since.
func (e *Epochs) started(epoch uint64, at int64, since uint32) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.highest = max(e.highest, epoch)
	if since+1 == e.Local.Now() && e.cacheable() {
		e.readAt.Store(at)
		e.known.Store(e.highest)
	}
}

// Seen returns the highest epoch ever seen.
func (e *Epochs) Seen() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.highest
}

// ReadAt returns when the cached epoch was read, on the client's clock.
func (e *Epochs) ReadAt() int64 { return e.readAt.Load() }
