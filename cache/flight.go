package cache

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/servertime"
)

// flight is one read of one key through Redis and the loader, shared by all callers that ask for the key
// meanwhile.
type flight[K comparable, V any] struct {
	key               K
	hash              uint64
	next              *flight[K, V] // guarded by the shard's mu; another flight of the shard
	physical          string
	validity.Snapshot // only learn changes its Stamp, under the shard's mu
	load              *loadGroup
	alone             loadGroup // the load of a flight that is read alone
	due               bool      // Redis had its value, which the caller is to refresh

	withoutRedis bool // its value was loaded in the place of a Redis that did not answer, or could not keep it

	need    freshness // of the call that started it
	began   int64     // set only for consistent reads, and while the bus is not live
	start   loadStart // written before loading
	loading atomic.Bool
	expires int64 // the latest expiry under Policy.ReplicaLag, or 0

	leased func() bool  // of a write under OpenLocal; see local.Tier.Replace
	cutoff store.Cutoff // of the key's pending delete, if a probe reads Redis despite it

	completing atomic.Bool   // the first answer counts
	completed  atomic.Bool   // the answer stands
	answer     answer[V]     // written before completed
	done       chan struct{} // guarded by the shard's mu; nil while nobody waits, closed once it has completed
	shared     bool          // guarded by the shard's mu; somebody else than its caller knows it
}

// newFlight returns a flight for a copy of key. The caller sets its physical key and load, and
// calls begin before reading anything.
func (c *Cache[K, V]) newFlight(key K, hash uint64) *flight[K, V] {
	f, ok := c.flightPool.Get().(*flight[K, V])
	if !ok {
		f = new(flight[K, V])
	}
	f.key, f.hash = c.keys.Clone(key), hash
	return f
}

// begin takes the flight's snapshot.
func (f *flight[K, V]) begin(c *Cache[K, V]) { f.Snapshot = c.validity.Snapshot(f.hash) }

// learn gives a flight the epoch that it did not know, and the generation that came with that, if it has
// begun under the one from before.
func (t *flights[K, V]) learn(f *flight[K, V], epoch uint64, before, now uint32) {
	shard := t.shard(f.hash)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	f.Epoch = epoch
	if f.Stamp.Local == before {
		f.Stamp.Local = now
	}
}

// superseded reports whether the key was invalidated since the flight began, alone or with all
// others.
func (c *Cache[K, V]) superseded(f *flight[K, V]) bool {
	return c.validity.Void(f.Stamp, f.hash)
}

// reuse gives back a flight that its caller made and is done with, if nobody else knows it.
func (c *Cache[K, V]) reuse(f *flight[K, V]) {
	// Without the lock: a flight that has no channel by now can be found no more, since
	// continueAsync makes one for each that goes on.
	if f.done == nil && !f.shared {
		*f = flight[K, V]{}
		c.flightPool.Put(f)
	}
}

// answer is what a flight found out.
type answer[V any] struct {
	value   V
	err     error // ErrNotFound included
	tier    Tier
	why     Why
	stale   bool            // it is stale
	end     int64           // until when callers that come later may get it, on the client's clock
	loaded  int64           // when the load of the value began, on the client's clock; 0 if that is not known
	origin  uint64          // see store.Frame.Origin; 0 if the answer is not stored
	filled  <-chan struct{} // closed once a load's fills have ended; set only for an index, or while the bus is not live
	tags    local.Tags
	expires int64 // see flight.expires

	tagSequence uint64 // the answer reflects the tag invalidations up to this one
}

// flights are the flights of one cache that can be joined.
//
// An invalidation detaches a flight by moving its key's generation: nobody joins it any more, the
// next caller puts a new one in its place, and when it ends it takes only itself out. A flight whose
// answer is being filled stays here until that is done, so that who comes meanwhile gets the
// answer, for as long as the local tier could have served it; one that failed is taken out before
// its waiters hear of it.
type flights[K comparable, V any] struct {
	shards [flightShards]flightShard[K, V]
}

// flightShard is a list: most have one flight or none.
type flightShard[K comparable, V any] struct {
	mu    sync.Mutex
	first *flight[K, V] // guarded by mu
}

// flightShards is a power of two, and so many that a list has one flight or none: 32 KB for each
// cache.
const flightShards = 2048

func (t *flights[K, V]) shard(hash uint64) *flightShard[K, V] { return &t.shards[hash%flightShards] }

// join returns the flight of a key that is not older than mine, or makes mine the flight of the
// key. It reports whether the flight is another's; the caller is then a waiter of that flight's
// load, unless the flight was done already.
func (t *flights[K, V]) join(mine *flight[K, V], arrived arrival, clock *servertime.Clock) (f *flight[K, V], others, waiting bool) {
	shard := t.shard(mine.hash)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	if f := shard.find(mine); f != nil {
		if f.Stamp.Covers(mine.Stamp) && f.worthJoining(&mine.need) {
			if f.completed.Load() {
				if clock.Now() < f.answer.end {
					f.shared = true
					return f, true, false
				}
			} else if f.load.join() {
				f.shared = true
				f.expect()
				return f, true, true
			}
		}
		shard.remove(f)
	}
	if mine.need.since != 0 || arrived.maxAge >= 0 {
		mine.began = clock.Now()
	}
	mine.next, shard.first = shard.first, mine
	return mine, false, false
}

// answered returns the answer of a flight of the same key that can be joined and has completed, unless it is stale.
func (t *flights[K, V]) answered(mine *flight[K, V], clock *servertime.Clock) (a answer[V], ok bool) {
	shard := t.shard(mine.hash)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	f := shard.find(mine)
	if f == nil || !f.Stamp.Covers(mine.Stamp) || !f.completed.Load() || f.answer.stale || clock.Now() >= f.answer.end {
		return a, false
	}
	return f.answer, f.answer.validFor(mine.Tags.Sequence)
}

// find returns the flight with the key of another.
func (s *flightShard[K, V]) find(like *flight[K, V]) *flight[K, V] {
	for f := s.first; f != nil; f = f.next {
		if f.hash == like.hash && f.key == like.key && f.need.sameKind(&like.need) {
			return f
		}
	}
	return nil
}

// remove takes a flight out, if it is there.
func (s *flightShard[K, V]) remove(f *flight[K, V]) {
	for at := &s.first; *at != nil; at = &(*at).next {
		if *at == f {
			*at, f.next = f.next, nil
			return
		}
	}
}

// expect makes the channel on which to wait for the flight, if it has none. The shard's mu is held,
// or nobody knows the flight.
func (f *flight[K, V]) expect() {
	if f.done == nil {
		f.done = make(chan struct{})
	}
}

// expect lets the one who leads a flight wait for it as the others do.
func (t *flights[K, V]) expect(f *flight[K, V]) {
	shard := t.shard(f.hash)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	f.expect()
}

// complete wakes the callers that wait for a flight that has completed. If it ends with that, it is taken
// out too.
func (t *flights[K, V]) complete(f *flight[K, V], ends bool) {
	shard := t.shard(f.hash)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	if f.done != nil {
		close(f.done)
	}
	if ends {
		shard.remove(f)
	}
}

// remove takes a flight out, if it still is the flight of its key.
func (t *flights[K, V]) remove(f *flight[K, V]) {
	shard := t.shard(f.hash)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	shard.remove(f)
}

// has reports whether there is a flight for a hash.
func (t *flights[K, V]) has(hash uint64) bool {
	shard := t.shard(hash)
	shard.mu.Lock()
	defer shard.mu.Unlock()
	for f := shard.first; f != nil; f = f.next {
		if f.hash == hash && !f.completed.Load() {
			return true
		}
	}
	return false
}

// len returns the number of flights that can be joined.
func (t *flights[K, V]) len() (n int) {
	for i := range t.shards {
		shard := &t.shards[i]
		shard.mu.Lock()
		for f := shard.first; f != nil; f = f.next {
			n++
		}
		shard.mu.Unlock()
	}
	return n
}

// wait waits for a flight, of this caller or of others, while ctx lives.
func (c *Cache[K, V]) wait(ctx context.Context, f *flight[K, V], others bool) answer[V] {
	if f.completed.Load() { // an answer that is there counts, whatever else has ended
		return f.answer
	}
	if others {
		end, ok := enclosingLoad(ctx).beginWait(f.load)
		if !ok {
			return answer[V]{err: errWouldDeadlock}
		}
		defer end()
	}
	select {
	case <-f.done:
		return f.answer
	case <-ctx.Done():
		return answer[V]{err: ctx.Err()}
	case <-c.client.closing:
		return answer[V]{err: ErrClosed}
	}
}

// complete answers a flight's waiters; only the first answer counts. Unless it ends with that, the
// flight can still be joined, until it is removed.
func (c *Cache[K, V]) complete(f *flight[K, V], a answer[V], ends bool) {
	if f.completing.CompareAndSwap(false, true) {
		f.answer = a
		f.completed.Store(true)
		c.flights.complete(f, ends)
	} else if ends { // it completed before, with a stale value
		c.flights.remove(f)
	}
}

// fail answers a flight's waiters with an error, which nobody who comes later gets.
func (c *Cache[K, V]) fail(f *flight[K, V], err error) {
	c.flights.remove(f)
	c.complete(f, answer[V]{err: err}, false)
}

func (c *Cache[K, V]) failAll(flights []*flight[K, V], err error) {
	for _, f := range flights {
		c.fail(f, err)
	}
}
