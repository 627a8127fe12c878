package reading

import (
	"context"
	"fmt"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// A probe reads the store without sharing flights or taking leases. A consistent read begins with one, because a
// flight may have read the store before the call. For a read without a loader, it is the only step.

// probe answers the ops whose entries are in the store, and returns the others. In a consistent read, those may then
// share only flights that are fresh enough.
func (r *Reader) probe(ctx context.Context, p *Plan, ops []*Op, consistent bool) (rest []*Op) {
	if err := r.Enter(ctx); err != nil {
		failOps(ops, err)
		return nil
	}
	defer r.Leave()

	since := r.Now()
	flights := r.beginProbes(ops, consistent, make([]*flight, 0, len(ops)))
	r.Finder.lookup(ctx, flights, probeOptions(consistent))
	r.Refresher.refreshHits(ctx, p.Loader, flights)

	for _, op := range ops {
		if op.own.completed.Load() {
			op.Result = &op.own.answer
			continue
		}
		if consistent {
			op.need = r.needAfterProbe(op, since)
		}
		op.own = flight{}
		rest = append(rest, op)
	}
	return rest
}

func probeOptions(latest bool) lookupOptions {
	return lookupOptions{ReadOptions: tiers.ReadOptions{Probe: true, Latest: latest}}
}

// replayPending reports whether an ordinary read must begin with a probe; see tiers.Tiers.ReplayPending.
func (r *Reader) replayPending(ops []*Op) bool {
	return slices.ContainsFunc(ops, func(op *Op) bool { return r.tiers.ReplayPending(op.Physical) })
}

// beginProbes starts the probes of ops, and appends those that must read the store to flights.
func (r *Reader) beginProbes(ops []*Op, consistent bool, flights []*flight) []*flight {
	for _, op := range ops {
		f := &op.own
		r.tiers.Begin(&f.Item, op.Address)
		if !consistent && r.completeFromFill(f) {
			continue
		}
		flights = append(flights, f)
	}
	return flights
}

// completeFromFill completes a probe with a value that this process has loaded and is still storing, if there is one.
func (r *Reader) completeFromFill(f *flight) bool {
	other := r.flights.completedLike(f)
	if other == nil || other.answer.Stale {
		return false
	}
	arrived := r.arrive()
	if !other.answer.validFor(arrived) || r.tooOld(other, &other.answer, arrived) {
		return false
	}
	r.flights.complete(f, other.answer)
	return true
}

// needAfterProbe returns the freshness for a consistent op whose probe began at since and has found no entry.
func (r *Reader) needAfterProbe(op *Op, since servertime.Client) freshness {
	probe := &op.own
	need := freshness{purpose: op.need.purpose, since: since}
	if probe.State == store.StateUnknown {
		need.unverified = true
		need.bypassed = probe.DeletePending
	}
	if probe.State == store.StateLeased || r.Kind.Placeholders || probe.IsPlaceholder() {
		need.lease = probe.Holder()
	}
	return need
}

// readCached answers the ops of a read without a loader.
func (r *Reader) readCached(ctx context.Context, ops []*Op, consistent bool) {
	if err := r.Enter(ctx); err != nil {
		failOps(ops, err)
		return
	}
	defer r.Leave()

	since := r.Now()
	flights := r.beginProbes(ops, consistent, make([]*flight, 0, len(ops)))
	for _, f := range flights {
		f.anyContext = r.Kind.OnlyCopies
	}
	r.Finder.lookup(ctx, flights, probeOptions(consistent || r.Kind.Authoritative)) // the epoch shares the round trip

	for _, op := range ops {
		if op.own.completed.Load() {
			op.Result = &op.own.answer
		} else {
			op.Result = r.notCachedAnswer(ctx, &op.own, since)
		}
	}
}

// notCachedAnswer returns the answer for a probe without a loader that began at since and has found no entry.
func (r *Reader) notCachedAnswer(ctx context.Context, f *flight, since servertime.Client) *Answer {
	failed := f.State == store.StateUnknown
	ofNewerRelease := f.State == store.StateNewer || f.IsCompanion()
	switch {
	case ctx.Err() != nil:
		return &Answer{Err: ctx.Err()}
	case failed && r.Policy.FallbackError:
		return &Answer{Err: base.ErrUnavailable}
	case ofNewerRelease && r.Kind.Authoritative:
		return &Answer{Err: fmt.Errorf("%w: %w", base.ErrCodec, store.ErrNewer)}
	case r.Finder.entries.IsFailure(&f.Lookup):
		return &Answer{Err: base.ErrUnreadable}
	}
	if err := r.CheckMiss(ctx); err != nil {
		return &Answer{Err: err}
	}

	r.Counters.Misses.Add(1)
	if failed || !mode.Of(ctx).Tracked {
		return notCached
	}
	// The enclosing load depends on the absence of the entry.
	expiry := r.tiers.LocalExpiry(&f.Item, tiers.Lifetime{From: since, TTL: r.Policy.TTL})
	return &Answer{Err: base.ErrNotCached, noEntry: true, stamp: f.Stamp, localExpiry: expiry}
}

// Probe is the result of reading one key for another part of the engine.
type Probe struct {
	*tiers.Item
	Answer *Answer // zero unless an entry was found
}

// Probe reads keys like GetCached, but always from the store. With latest, it also reads the epoch and the tags.
func (fi *Finder) Probe(ctx context.Context, keys []base.Address, latest bool) []Probe {
	flights, probes := fi.newProbes(keys, Ordinary)
	fi.lookup(ctx, flights, probeOptions(latest))
	return probes
}

// ProbeUncounted reads keys like a consistent read, but its hits do not count as requests.
func (fi *Finder) ProbeUncounted(ctx context.Context, keys []base.Address) []Probe {
	flights, probes := fi.newProbes(keys, background)
	fi.lookup(ctx, flights, probeOptions(true))
	return probes
}

func (fi *Finder) newProbes(keys []base.Address, purpose Purpose) ([]*flight, []Probe) {
	flights := make([]*flight, len(keys))
	probes := make([]Probe, len(keys))
	for i, key := range keys {
		f := &flight{need: freshness{purpose: purpose}, anyContext: true}
		fi.tiers.Begin(&f.Item, key)
		flights[i] = f
		probes[i] = Probe{Item: &f.Item, Answer: &f.answer}
	}
	return flights, probes
}
