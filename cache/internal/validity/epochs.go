package validity

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// Epochs tracks the invalidation of a whole cache.
//
// The epoch is a Redis key that holds the server time of the last InvalidateAll, in microseconds.
// Each frame carries the epoch from before its load and is invalid if that is lower than the current
// one, so one command invalidates every key, even on a cluster. A lost epoch restarts from the server
// time, which also invalidates everything, except in an authoritative cache.
//
// The epoch is cached while the bus is live. Otherwise each read fetches it in the same round trip.
type Epochs struct {
	Local local.CacheGeneration // advances when everything was invalidated, or a message may have been missed
	Store store.Store           // must be set before use
	// Passive is set before use if only the epochs of InvalidateAll count; see store.Floor.
	Passive bool

	backend store.Backend
	clock   *servertime.Clock
	noBus   bool
	trust   time.Duration // how long the epoch is cached without a bus

	known  atomic.Uint64                        // the cached epoch, or 0
	readAt servertime.Atomic[servertime.Client] // when it was read

	watched atomic.Bool // see Watched; written under mu
	used    atomic.Bool // see TakeUse

	mu      sync.Mutex
	highest uint64 // guarded by mu; the highest epoch ever seen
	// The generations after raisedFrom, up to raisedTo, were started only by the discovery of higher epochs.
	raisedFrom, raisedTo uint32 // guarded by mu
}

// Current returns the local generation and the cached epoch, which is 0 if it must be read.
func (e *Epochs) Current() (generation uint32, epoch uint64) {
	if !e.used.Load() {
		e.used.Store(true)
	}
	now := e.clock.Checked()
	generation = e.Local.Now() // first, so that a new generation is never paired with an older epoch
	epoch = e.known.Load()
	if e.noBus && now.Sub(e.readAt.Load()) >= e.trust {
		epoch = 0
	}
	return generation, epoch
}

// cacheable reports whether an epoch that was just read may be reused.
func (e *Epochs) cacheable() bool {
	state := e.backend.BusState()
	if state == store.BusDisabled {
		return e.trust > 0
	}
	return state == store.BusLive
}

// cacheLocked caches the highest epoch, as of a read.
func (e *Epochs) cacheLocked(read EpochRead) {
	e.readAt.Store(read.at)
	e.known.Store(e.highest)
}

// SetUnverified stops local entries from being served as fresh, because an invalidation may have
// been missed.
func (e *Epochs) SetUnverified() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.setUnverifiedLocked()
}

func (e *Epochs) setUnverifiedLocked() {
	e.known.Store(0)
	e.Local.SetUnverified()
}

// Watched reports whether the epoch must be polled, because the cache relies on one that it has read.
func (e *Epochs) Watched() bool { return e.watched.Load() }

// Unwatch ends the polling of an idle cache. Its next read fetches the epoch, which starts it again.
func (e *Epochs) Unwatch() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.watched.Store(false)
	e.setUnverifiedLocked()
}

// TakeUse reports whether a read or write has needed the epoch since the previous call.
func (e *Epochs) TakeUse() bool { return e.used.Swap(false) }

// HasFloor reports whether the cache is authoritative and has had an InvalidateAll.
func (e *Epochs) HasFloor() bool { return e.Passive && e.Seen() > store.LowestFloor }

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

// Observe records the epoch of an entry or of a copy, which may reveal an invalidation.
func (e *Epochs) Observe(epoch uint64) {
	epoch = e.effective(epoch)
	e.mu.Lock()
	defer e.mu.Unlock()
	if epoch > e.highest {
		e.raiseLocked(epoch)
	}
}

// effective returns the epoch that entries must have, given a stored one.
func (e *Epochs) effective(epoch uint64) uint64 {
	if e.Passive {
		return store.Floor(epoch)
	}
	return epoch
}

// raiseLocked records a higher epoch, whose message is on its way, lost or already handled.
func (e *Epochs) raiseLocked(epoch uint64) {
	if e.Local.Now() != e.raisedTo {
		e.raisedFrom = e.Local.Now()
	}
	e.invalidateLocked()
	e.highest = epoch
	e.watched.Store(true)
	e.raisedTo = e.Local.Now()
}

// EpochRead records when a read of the epoch began.
type EpochRead struct {
	Generation uint32
	at         servertime.Client
}

// BeginRead must be called before the epoch is requested from the store.
func (e *Epochs) BeginRead() EpochRead { return EpochRead{e.Local.Now(), e.clock.Now()} }

// Learn records the result of a read, and returns the generation and epoch with which the request continues. If
// only the discovery of epochs has advanced the generation, by this request or a concurrent one, that is the new
// generation, because the request continues with the highest epoch.
func (e *Epochs) Learn(read EpochRead, epoch uint64) (generation uint32, highest uint64) {
	epoch = e.effective(epoch)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.watched.Store(true)
	undisturbed := e.onlyRaisedSinceLocked(read.Generation)
	switch {
	case e.highest == 0:
		e.highest = epoch
	case epoch > e.highest:
		e.raiseLocked(epoch)
	}

	// The stored epoch can be lower than the highest one, if it was lost and the server's clock went back.
	if !undisturbed {
		return read.Generation, e.highest
	}
	if e.cacheable() {
		e.cacheLocked(read)
	}
	return e.Local.Now(), e.highest
}

// onlyRaisedSinceLocked reports whether nothing but the discovery of epochs has advanced the generation since an
// earlier one.
func (e *Epochs) onlyRaisedSinceLocked(generation uint32) bool {
	now := e.Local.Now()
	if generation == now {
		return true
	}
	return now == e.raisedTo && generation-e.raisedFrom < e.raisedTo-e.raisedFrom // generations wrap around
}

// Fetch reads the epoch from the store; see store.Store.Epoch. It returns the results of Learn, or an epoch of 0.
func (e *Epochs) Fetch(ctx context.Context, tags store.CatchUp) (generation uint32, epoch uint64) {
	read := e.BeginRead()
	if epoch, ok := e.Store.Epoch(ctx, tags); ok {
		return e.Learn(read, epoch)
	}
	return read.Generation, 0
}

// Reconcile handles the result of polling the stored epoch, which is 0 if it was lost. seen is the result of Seen
// from before the poll.
func (e *Epochs) Reconcile(ctx context.Context, stored, seen uint64) {
	unchanged := stored >= seen && e.effective(stored) <= seen
	switch {
	case e.Seen() != seen, unchanged:
		return
	case stored == 0:
		e.Invalidate()
	}
	e.Fetch(ctx, nil) // repairs the epoch before a process that never saw it does
}

// Advance starts or restores an epoch in the store. It then invalidates local entries, because reads during the
// call may have seen the old epoch.
func (e *Epochs) Advance(ctx context.Context, send store.Sender, restore bool) (epoch uint64, err error) {
	read := e.BeginRead()
	epoch, err = e.Store.AdvanceEpoch(ctx, send, restore)

	e.mu.Lock()
	defer e.mu.Unlock()
	undisturbed := read.Generation == e.Local.Now()
	e.invalidateLocked()
	if err != nil || epoch == 0 {
		return epoch, err
	}
	e.highest = max(e.highest, e.effective(epoch))
	e.watched.Store(true)
	if undisturbed && e.cacheable() {
		e.cacheLocked(read)
	}
	return epoch, nil
}

// Seen returns the highest epoch ever seen.
func (e *Epochs) Seen() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.highest
}

// ReadAt returns when the cached epoch was read.
func (e *Epochs) ReadAt() servertime.Client { return e.readAt.Load() }
