package engine

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// flight is one read of one key through the store and the loader. Callers that request the key meanwhile share it.
type flight struct {
	// These fields do not change once it is in the table, except for the Lookup and for setEpoch.
	target
	group         *loadGroup // nil for a probe
	need          freshness  // of the call that started it
	began         int64      // set only for consistent reads, and while the bus is not live
	deletePending bool

	// These fields belong to the goroutine that runs the flight.
	stale   *store.Lookup // a value in the store that may be served stale
	overdue bool          // it has waited for longer than a lease lives, so the holder may be dead
	hedge   bool          // the holder of the lease is slow, so try to share the lease
	expires int64         // the latest expiry under Policy.ReplicaLag, or 0
	waiter  waiter

	verified verified // the dependencies of the entry that it has found
	outdated bool     // it has rejected an entry because of them

	start      loadStart // written before loading is set
	loading    atomic.Bool
	answer     Answer // written before completed is set
	completing atomic.Bool
	completed  atomic.Bool

	// These fields are guarded by the lock of its shard.
	next   *flight
	done   chan struct{} // closed on completion; nil while there are no waiters
	shared bool          // other callers refer to it
}

// flightTable holds the flights that can be joined.
//
// An invalidation detaches a flight by advancing the key's generation, and the next caller replaces it (design rule
// 4). A flight stays while its answer is being stored, so that later callers get that answer for as long as the local
// tier could have served it. A failed flight is removed before its waiters are notified.
type flightTable struct {
	shards [flightShards]flightShard
}

// flightShards is large enough that most shards have at most one flight. It costs 32 KB per cache.
const flightShards = 2048

type flightShard struct {
	mu    sync.Mutex
	first *flight // guarded by mu
}

// lock locks and returns the shard for a hash.
func (t *flightTable) lock(hash uint64) *flightShard {
	s := &t.shards[hash%flightShards]
	s.mu.Lock()
	return s
}

// find returns the flight that has the key and kind of another.
func (s *flightShard) find(like *flight, equal func(a, b Key) bool) *flight {
	for f := s.first; f != nil; f = f.next {
		if f.Hash == like.Hash && f.need.sameKind(&like.need) && equal(f.Key, like.Key) {
			return f
		}
	}
	return nil
}

func (s *flightShard) remove(f *flight) {
	for at := &s.first; *at != nil; at = &(*at).next {
		if *at == f {
			*at, f.next = f.next, nil
			return
		}
	}
}

// joinFlight returns a flight that is at least as fresh as mine, or registers and returns mine. waiting reports that
// the caller has become a waiter in the group of another flight.
func (e *Engine) joinFlight(mine *flight, arrived arrival) (f *flight, waiting bool) {
	s := e.flights.lock(mine.Hash)
	defer s.mu.Unlock()
	if f := s.find(mine, e.keys.Equal); f != nil {
		if f.Stamp.Covers(mine.Stamp) && f.worthJoining(&mine.need) {
			if f.completed.Load() {
				if e.rt.Clock.Now() < f.answer.end {
					f.shared = true
					return f, false
				}
			} else if f.group.join() {
				f.shared = true
				f.expectWait()
				return f, true
			}
		}
		s.remove(f)
	}
	if mine.need.since != 0 || arrived.maxAge >= 0 {
		mine.began = e.rt.Clock.Now()
	}
	mine.next, s.first = s.first, mine
	return mine, false
}

// completedFlight returns the flight that mine could join without waiting, or nil.
func (e *Engine) completedFlight(mine *flight) *flight {
	s := e.flights.lock(mine.Hash)
	defer s.mu.Unlock()
	f := s.find(mine, e.keys.Equal)
	if f == nil || !f.Stamp.Covers(mine.Stamp) || !f.completed.Load() || e.rt.Clock.Now() >= f.answer.end {
		return nil
	}
	f.shared = true
	return f
}

// setEpoch gives a flight the epoch that it lacked. Learning a new epoch advances the cache's generation from before
// to now. That must not supersede the flight, which has yet to validate or load anything.
func (t *flightTable) setEpoch(f *flight, epoch uint64, before, now uint32) {
	defer t.lock(f.Hash).mu.Unlock()
	if f.Epoch = epoch; f.Stamp.Cache == before {
		f.Stamp.Cache = now
	}
}

// expectWait creates the flight's channel, which a hit without other callers does not need.
func (f *flight) expectWait() {
	if f.done == nil {
		f.done = make(chan struct{})
	}
}

func (t *flightTable) expectWait(f *flight) {
	defer t.lock(f.Hash).mu.Unlock()
	f.expectWait()
}

// remove removes a flight, if it is still in the table.
func (t *flightTable) remove(f *flight) {
	s := t.lock(f.Hash)
	defer s.mu.Unlock()
	s.remove(f)
}

// count returns the number of flights in a shard that match.
func (t *flightTable) count(hash uint64, matches func(*flight) bool) (n int) {
	s := t.lock(hash)
	defer s.mu.Unlock()
	for f := s.first; f != nil; f = f.next {
		if matches(f) {
			n++
		}
	}
	return n
}

// InFlight returns the number of flights that can be joined.
func (e *Engine) InFlight() (n int) {
	for shard := range uint64(flightShards) {
		n += e.flights.count(shard, func(*flight) bool { return true })
	}
	return n
}

// complete answers a flight's waiters. Only the first answer counts, which may be a stale one. Unless remove is set,
// the flight can still be joined.
func (e *Engine) complete(f *flight, a Answer, remove bool) {
	first := f.completing.CompareAndSwap(false, true)
	if first {
		f.answer = a
		f.answer.stamp = f.Stamp
	}
	s := e.flights.lock(f.Hash)
	defer s.mu.Unlock()
	if remove { // first, so that the next call of a waiter cannot find it
		s.remove(f)
	}
	if first {
		if f.completed.Store(true); f.done != nil {
			close(f.done)
		}
	}
}

// fail answers the waiters of flights with an error that later callers do not get.
func (e *Engine) fail(flights []*flight, err error) {
	for _, f := range flights {
		e.complete(f, Answer{Err: err}, true)
	}
}

// awaitFlight waits for the answer of a flight, or returns an error of this caller.
func (e *Engine) awaitFlight(ctx context.Context, f *flight, foreign bool) *Answer {
	if f.completed.Load() { // takes precedence over cancellation
		return &f.answer
	}
	if err := ctx.Err(); err != nil { // see loadGroup.leaderLeft, which must not depend on ctx.Done
		return &Answer{Err: err}
	}
	if foreign {
		end, ok := enclosingLoad(ctx).beginWait(f.group)
		if !ok {
			return &Answer{Err: errWouldDeadlock}
		}
		defer end()
	}
	select {
	case <-f.done:
		return &f.answer
	case <-ctx.Done():
		return &Answer{Err: ctx.Err()}
	case <-e.rt.Closing:
		return &Answer{Err: ErrClosed}
	}
}
