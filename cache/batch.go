package cache

import (
	"context"
	"math/bits"
	"slices"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// maxGuess bounds what is allocated for the keys of a batch before their lengths are known.
const maxGuess = 64 << 10

// smallBatch is the number of keys up to which a batch keeps its working memory on the stack.
const smallBatch = 128

// fromLocalMany serves the keys that the local tier holds. It returns one flight for each other
// distinct key, and the keys that are due for a refresh. Keys that cannot be encoded go into failed.
func (c *Cache[K, V]) fromLocalMany(ctx context.Context, keys []K, useLocal bool, values map[K]V, failed map[K]error) (wanted []*flight[K, V], due []K) {
	hashes, positions := c.hashDistinct(keys, make([]uint64, 0, smallBatch), make([]int32, 0, smallBatch), failed)
	now := c.client.clock.Checked()
	if useLocal && c.local != nil {
		c.local.Prefetch(hashes)
		missing := positions[:0]
		for i, at := range positions {
			key := keys[at]
			e := c.local.GetAt(hashes[i], key, now)
			if e == nil || retriesStale(ctx, e) {
				missing = append(missing, at)
				continue
			}
			if c.loader != nil && refreshDue(e, c.refreshes, hashes[i], c.client.clock) {
				due = append(due, key)
			}
			if !e.Negative {
				values[key], _ = c.deliver(ctx, e.Value, nil)
			}
		}
		c.local.CountHits(len(positions) - len(missing))
		positions = missing
	}
	if len(positions) > 0 {
		c.client.awaitStartup(ctx)
	}
	return c.newFlights(keys, positions, failed), due
}

// hashDistinct appends the hash and position of each distinct key. It uses an open-addressing table,
// which is cheaper than a map because the hashes are needed anyway.
func (c *Cache[K, V]) hashDistinct(keys []K, hashes []uint64, positions []int32, failed map[K]error) ([]uint64, []int32) {
	size := 1 << bits.Len(uint(2*len(keys)))
	slots := slices.Grow(make([]int32, 0, 4*smallBatch), size)[:size] // a position plus one; mostly 0
	for at, key := range keys {
		hash, ok := c.keys.Hash(key)
		if !ok {
			if _, _, err := c.keys.Physical(key); err != nil {
				failed[key] = err
				continue
			}
		}
		i := int(hash) & (size - 1)
		for slots[i] != 0 && keys[slots[i]-1] != key {
			i = (i + 1) & (size - 1)
		}
		if slots[i] == 0 {
			slots[i], hashes, positions = int32(at+1), append(hashes, hash), append(positions, int32(at))
		}
	}
	return hashes, positions
}

// newFlights begins a flight for the key at each position. Their physical keys share one allocation.
func (c *Cache[K, V]) newFlights(keys []K, positions []int32, failed map[K]error) []*flight[K, V] {
	wanted := make([]*flight[K, V], 0, len(positions))
	var physical []byte
	for i, at := range positions {
		from := len(physical)
		longer, hash, err := c.keys.AppendPhysical(physical, keys[at])
		if err != nil {
			failed[keys[at]] = err
			continue
		}
		if physical = longer; from == 0 { // the others are probably about as long
			physical = slices.Grow(physical, min((len(positions)-i-1)*(len(physical)+2), maxGuess))
		}
		f := c.newFlight(keys[at], hash)
		f.physical = unsafe.String(&physical[from], len(physical)-from) // later appends do not change these bytes
		f.begin(c)
		wanted = append(wanted, f)
	}
	return wanted
}

// distinct returns each key once.
func distinct[K comparable](keys []K) []K {
	seen := make(map[K]struct{}, len(keys))
	once := make([]K, 0, len(keys))
	for _, key := range keys {
		if _, again := seen[key]; !again {
			seen[key] = struct{}{}
			once = append(once, key)
		}
	}
	return once
}

// batch is the flights of one call.
type batch[K comparable, V any] struct {
	all     []*flight[K, V]
	started []*flight[K, V] // those of all that are new
	own     *loadGroup      // of those that are new
	loads   []*loadGroup    // those that the call waits for
}

// joinAll makes sure that each of some distinct keys has a flight, and returns all, in order. Those
// that are new are the caller's to lead. end must be called when the answers were read.
func (c *Cache[K, V]) joinAll(wanted []*flight[K, V], arrived arrival) *batch[K, V] {
	own := new(loadGroup).addCaller()
	b := &batch[K, V]{all: make([]*flight[K, V], 0, len(wanted)), started: make([]*flight[K, V], 0, len(wanted)), own: own, loads: []*loadGroup{own}}
	for _, mine := range wanted {
		mine.load = own
		f, others, waiting := c.flights.join(mine, arrived, c.client.clock)
		b.all = append(b.all, f)
		switch {
		case !others:
			b.started = append(b.started, f)
		case waiting:
			b.loads = append(b.loads, f.load)
			fallthrough
		default:
			c.reuse(mine)
			c.stats.joined.Add(1)
		}
	}
	return b
}

// leave says that the call waits for nothing any more. It may be called more than once.
func (b *batch[K, V]) leave() {
	for _, l := range b.loads {
		l.leave()
	}
	b.loads = nil
}

// end gives back the flights that nobody else knows, too. After that they are not the caller's any
// more.
func (c *Cache[K, V]) end(b *batch[K, V]) {
	b.leave()
	b.own.values.Release()
	for _, f := range b.started {
		c.reuse(f)
	}
}

// maxBatch is how many keys are read, leased, loaded and filled together: so many that their leases
// can be renewed in time even where each round trip takes its whole budget. A larger batch is
// handled in parts, one after the other.
const maxBatch = 5_000

// getPart reads one part of a batch, and returns the load group to pass to the next part.
func (c *Cache[K, V]) getPart(ctx context.Context, keys []K, before *loadGroup, values map[K]V, failed map[K]error) *loadGroup {
	consistent := c.client.consistent(mode.Of(ctx))
	wanted, due := c.fromLocalMany(ctx, keys, !consistent, values, failed)
	c.refresh(ctx, due, c.loader)
	var needs map[K]freshness
	if consistent || c.loader == nil {
		c.probe(ctx, wanted, consistent, c.loader)
		keys, needs = nil, map[K]freshness{}
		for _, f := range wanted {
			switch a := &f.answer; {
			case !f.completed.Load():
				keys, needs[f.key] = append(keys, f.key), f.need
			case a.err == nil:
				values[f.key], _ = c.deliver(ctx, a.value, nil)
			case a.err != ErrNotFound && a.err != ErrNotCached:
				failed[f.key] = a.err
			}
		}
		wanted, _ = c.fromLocalMany(ctx, keys, false, values, failed)
	}
	return c.getFlights(ctx, wanted, before, c.arrive(), needs, values, failed)
}

// getFlights starts or joins flights and waits for them. It first waits until the previous part is
// stored, so that at most two parts are in memory. needs is nil unless the read is consistent.
func (c *Cache[K, V]) getFlights(ctx context.Context, wanted []*flight[K, V], before *loadGroup, arrived arrival, needs map[K]freshness, values map[K]V, failed map[K]error) *loadGroup {
	if len(wanted) == 0 {
		return before
	}
	if before != nil {
		before.awaitFills(ctx)
	}
	if err := c.usable(ctx); err != nil {
		for _, f := range wanted {
			failed[f.key] = err
		}
		return before
	}
	if needs != nil {
		for _, f := range wanted {
			f.need = needs[f.key]
			next := f.need
			next.repeated = true
			needs[f.key] = next
		}
	}
	b := c.joinAll(wanted, arrived)
	defer c.end(b)
	for _, l := range b.loads[1:] {
		l.joinedFrom(ctx, c.client.limiter)
		telemetry.Link(ctx, l.traced().Context())
	}
	joined, late := time.Now(), []K(nil)
	c.lead(ctx, b.own, b.started, c.loader)
	var failure error
	defer func() { b.own.traced().End(kindOf(failure)) }()
	for _, f := range b.all {
		a, done := c.awaitAnswer(ctx, f, f.load != b.own, c.loader, joined, arrived, needs[f.key])
		if !done {
			late = append(late, f.key)
		} else if err := c.collect(ctx, f.key, a, values, failed); err != nil {
			if failure = err; ctx.Err() != nil {
				b.leave() // stops the background load now, instead of after the last key
			}
		}
	}
	if len(late) > 0 {
		wanted, _ = c.fromLocalMany(ctx, late, false, values, failed)
		c.getFlights(ctx, wanted, nil, arrived, needs, values, failed)
	}
	return b.own
}

// collect adds an answer to the results of a batch, and returns the error if its key failed.
func (c *Cache[K, V]) collect(ctx context.Context, key K, a answer[V], values map[K]V, failed map[K]error) error {
	switch a.err {
	case nil:
		values[key], _ = c.deliver(ctx, a.value, nil)
	case ErrNotFound:
	default:
		failed[key] = a.err
		return a.err
	}
	return nil
}

// withError adds a key's error to a map that is allocated on first use.
func withError[K comparable](failed map[K]error, key K, err error) map[K]error {
	if failed == nil {
		failed = map[K]error{}
	}
	failed[key] = err
	return failed
}

// batchError wraps the errors of single keys, if there are any.
func (c *Cache[K, V]) batchError(op string, failed map[K]error) error {
	if len(failed) == 0 {
		return nil
	}
	return wrap("%s %s: %w", op, c.name, &KeyErrors[K]{ByKey: failed})
}
