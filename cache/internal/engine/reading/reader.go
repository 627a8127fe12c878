package reading

import (
	"sync"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
)

// Reader runs the steps of a read that belong to its caller.
type Reader struct {
	*base.Cache
	Finder    *Finder
	Refresher *Refresher
	Reloads   *ReloadWatch

	tiers    *tiers.Tiers
	verifier *tracking.Verifier
	runner   *loading.Runner
	flights  *flightTable
	resolver *resolver
	unshared unsharedLoads

	ops sync.Pool // of *Op
}

// NewReader returns the Reader of a cache. newOp returns an Op whose Key points to the storage for a key.
func NewReader(t *tiers.Tiers, entries *entry.Converter, verifier *tracking.Verifier, runner *loading.Runner, newOp func() *Op) *Reader {
	c := t.Cache
	flights := newFlightTable(c)
	ages := newAgeRecorder(c)

	finder := &Finder{Cache: c, tiers: t, entries: entries, verifier: verifier, flights: flights, ages: ages}
	stale := &staleValues{Cache: c, tiers: t, entries: entries, verifier: verifier, flights: flights, ages: ages}
	churn := new(churnTable)
	reloads := &ReloadWatch{tiers: t}
	filler := &filler{Cache: c, tiers: t, entries: entries, runner: runner, flights: flights, stale: stale, churn: churn, reloads: reloads}
	resolver := &resolver{
		Cache: c, tiers: t, entries: entries, verifier: verifier, runner: runner,
		flights: flights, finder: finder, stale: stale, filler: filler, churn: churn,
	}

	return &Reader{
		Cache:     c,
		Finder:    finder,
		Refresher: newRefresher(t, runner, resolver),
		Reloads:   reloads,
		tiers:     t,
		verifier:  verifier,
		runner:    runner,
		flights:   flights,
		resolver:  resolver,
		unshared:  unsharedLoads{Cache: c, tiers: t, entries: entries, runner: runner},
		ops:       sync.Pool{New: func() any { return newOp() }},
	}
}

// NewOp returns an Op whose Key points to the storage for a key.
func (r *Reader) NewOp() *Op { return r.ops.Get().(*Op) }

// Release recycles an Op, unless other goroutines may still use it.
func (r *Reader) Release(op *Op) {
	// No lock is needed: a flight without a channel has left the table, so these fields no longer change.
	inUse := op.own.done != nil || op.own.shared || op.pinned
	if inUse {
		return
	}
	*op = Op{Address: base.Address{Key: op.Key}}
	r.ops.Put(op)
}

// Locate encodes the keys that are not encoded yet. It reports false, and fails all ops, if a key is invalid.
func (r *Reader) Locate(ops []*Op) bool {
	for _, op := range ops {
		if op.Physical != "" {
			continue
		}
		address, err := r.Keys.Locate(op.Key)
		if err != nil {
			failOps(ops, err)
			return false
		}
		op.Address = address
	}
	return true
}

// InFlight returns the number of flights that can be joined.
func (r *Reader) InFlight() (n int) {
	for shard := range uint64(flightShards) {
		n += r.flights.count(shard, func(*flight) bool { return true })
	}
	return n
}

// IsReading reports whether callers are waiting for a key with this hash.
func (r *Reader) IsReading(hash uint64) bool {
	running := func(f *flight) bool { return f.Hash == hash && !f.completed.Load() }
	return r.flights.count(hash, running) > 0
}

// Wake tells the reads that wait for other processes to look at these keys again.
func (r *Reader) Wake(encoded []string) { r.resolver.waiters.wake(encoded) }
