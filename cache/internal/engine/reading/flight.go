package reading

import (
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// flight is one read of one key through the store and the loader. Callers that request the key meanwhile share it.
type flight struct {
	// These fields do not change once it is in the table, except for the store's answer and the epoch.
	tiers.Item
	group *group            // nil for a probe
	need  freshness         // of the call that started it
	began servertime.Client // set only for strict reads, and while the bus is not live
	// anyContext accepts an entry with unknown context keys, because no caller gets it, or no loader could do better.
	anyContext bool

	// These fields belong to the goroutine that runs the flight.
	verified tracking.Verified // the dependencies of the entry that it has found
	outdated bool              // it has rejected an entry because of them
	stale    *store.Lookup     // a value in the store that may be served stale
	overdue  bool              // it has waited for longer than a lease lives, so the holder may be dead
	hedge    bool              // the holder of the lease is slow, so try to share the lease
	learning bool              // it loads without a lease, to learn the context keys of the entry that it has found
	waiter   waiter
	lagLimit servertime.Client // of its load, or 0; see entry.LagCheck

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

// why returns the reason for which a flight calls the loader.
func (f *flight) why() base.Why {
	if why := f.need.purpose.why(); why != "" {
		return why
	}
	if f.DeletePending || f.need.bypassed {
		return base.WhyBypassed
	}
	if f.learning {
		return base.WhyDirect
	}
	switch f.State {
	case store.StateGranted:
		return base.WhyMiss
	case store.StateNewer:
		return base.WhySchema
	case store.StateWriting:
		return base.WhyWriting
	case store.StateLeased, store.StateMiss:
		return base.WhyWait
	}
	return base.WhyRedis
}

// degraded reports whether the loader replaces a store that has failed or must not be read.
func (f *flight) degraded() bool {
	why := f.why()
	return why == base.WhyRedis || why == base.WhyBypassed
}

// isRefresh reports whether the flight reloads a value that callers are still receiving.
func (f *flight) isRefresh() bool { return f.need.purpose == background }

// holdsLease reports whether the flight has been granted the lease of its key.
func (f *flight) holdsLease() bool { return f.State == store.StateGranted }

// heldLeases returns the leases that flights have been granted.
func heldLeases(flights []*flight) (held []store.HeldLease) {
	for _, f := range flights {
		if f.holdsLease() {
			held = append(held, f.Granted.Held())
		}
	}
	return held
}

// expectWaiter creates the flight's channel, which a hit without other callers does not need. The shard must be locked.
func (f *flight) expectWaiter() {
	if f.done == nil {
		f.done = make(chan struct{})
	}
}

// flightTable holds the flights that can be joined.
//
// An invalidation detaches a flight by advancing the key's generation, and the next caller replaces it (design rule
// 4). A flight stays while its answer is being stored, so that later callers get that answer for as long as the local
// tier could have served it. A failed flight is removed before its waiters are notified.
type flightTable struct {
	*base.Cache
	shards *[flightShards]flightShard
}

// flightShards is large enough that most shards have at most one flight. It costs 32 KB per cache.
const flightShards = 2048

type flightShard struct {
	mu    sync.Mutex
	first *flight // guarded by mu
}

func newFlightTable(c *base.Cache) *flightTable {
	return &flightTable{Cache: c, shards: new([flightShards]flightShard)}
}

// lock locks and returns the shard for a hash.
func (t *flightTable) lock(hash uint64) *flightShard {
	s := &t.shards[hash%flightShards]
	s.mu.Lock()
	return s
}

// find returns the flight in a locked shard that has the key and the purpose of another, or nil.
func (t *flightTable) find(s *flightShard, like *flight) *flight {
	for f := s.first; f != nil; f = f.next {
		if f.Hash == like.Hash && f.need.mayShare(&like.need) && t.Keys.Equal(f.Key, like.Key) {
			return f
		}
	}
	return nil
}

func (s *flightShard) remove(f *flight) {
	for at := &s.first; *at != nil; at = &(*at).next {
		if *at == f {
			*at = f.next
			f.next = nil
			return
		}
	}
}

// join returns a flight that is at least as fresh as mine, or registers and returns mine. waiting reports that the
// caller has become a waiter in the group of another flight.
func (t *flightTable) join(mine *flight, arrived arrival) (f *flight, waiting bool) {
	s := t.lock(mine.Hash)
	defer s.mu.Unlock()

	if other := t.find(s, mine); other != nil {
		joined, waiting := t.tryJoin(other, mine)
		if joined {
			other.shared = true
			return other, waiting
		}
		s.remove(other)
	}

	if mine.need.strict() || arrived.limitsAge() {
		mine.began = t.Now()
	}
	mine.Guard = &s.mu
	mine.next = s.first
	s.first = mine
	return mine, false
}

// tryJoin makes the caller of mine a user of another flight in a locked shard, if that is fresh enough.
func (t *flightTable) tryJoin(other, mine *flight) (joined, waiting bool) {
	if !other.Stamp.Covers(mine.Stamp) || !other.worthJoining(&mine.need) {
		return false, false
	}
	if other.completed.Load() {
		return t.Now() < other.answer.shareUntil, false
	}
	if !other.group.Join() {
		return false, false
	}
	other.expectWaiter()
	return true, true
}

// completedLike returns the flight that mine could join without waiting, or nil.
func (t *flightTable) completedLike(mine *flight) *flight {
	s := t.lock(mine.Hash)
	defer s.mu.Unlock()

	f := t.find(s, mine)
	if f == nil || !f.Stamp.Covers(mine.Stamp) {
		return nil
	}
	if !f.completed.Load() || t.Now() >= f.answer.shareUntil {
		return nil
	}
	f.shared = true
	return f
}

// expectWaiters prepares flights for callers that wait in other goroutines.
func (t *flightTable) expectWaiters(flights []*flight) {
	for _, f := range flights {
		s := t.lock(f.Hash)
		f.expectWaiter()
		s.mu.Unlock()
	}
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

// complete answers a flight's waiters and removes it. Only the first answer counts, which may be a stale one.
func (t *flightTable) complete(f *flight, a Answer) { t.answer(f, &a, true) }

// completeJoinable is like complete, but later callers can get the answer until the flight is removed.
func (t *flightTable) completeJoinable(f *flight, a Answer) { t.answer(f, &a, false) }

func (t *flightTable) answer(f *flight, a *Answer, remove bool) {
	first := f.completing.CompareAndSwap(false, true)
	if first {
		f.answer = *a
		f.answer.stamp = f.Stamp
	}

	s := t.lock(f.Hash)
	defer s.mu.Unlock()
	if remove { // before the waiters are notified, so that their next calls cannot find it
		s.remove(f)
	}
	if !first {
		return
	}
	f.completed.Store(true)
	if f.done != nil {
		close(f.done)
	}
}

// fail answers the waiters of flights with an error that later callers do not get.
func (t *flightTable) fail(flights []*flight, err error) {
	for _, f := range flights {
		t.complete(f, Answer{Err: err})
	}
}
