package reading

import (
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/servertime"
)

// This file has the parts of resolver.load, which is in read.go.

// loadRun is the state of one shared load.
type loadRun struct {
	began  servertime.Client
	tags   validity.TagStamp // from before the load
	ticket uint64            // see tracking.Verifier.NextTicket
	nested *mode.Mode        // of the loader's own reads

	// These fields are set by callLoader.
	loading.Loaded
	abandoned bool // see loading.History.AbandonedEarly
}

// admit completes the flights that must not reach the loader, and returns the others in a new slice.
func (r *resolver) admit(flights []*flight) []*flight {
	admitted := make([]*flight, 0, len(flights))
	for _, f := range flights {
		if a, refused := r.refusal(f); refused {
			r.flights.complete(f, a)
			r.tiers.Store.Abandon(f.group.Context, heldLeases([]*flight{f}))
			continue
		}
		if f.isRefresh() {
			r.Counters.Refreshes.Add(1)
		}
		if f.degraded() {
			r.Counters.Degraded.Add(1)
		}
		admitted = append(admitted, f)
	}
	return admitted
}

// refusal returns the answer for a flight that must not reach the loader.
func (r *resolver) refusal(f *flight) (a Answer, refused bool) {
	if loading, _ := r.runner.IsLoading(f.group.Outer, f.Key); loading { // as a batch, it could recurse forever
		return Answer{Err: errWouldDeadlock}, true
	}

	hasFallback := r.Policy.FallbackError || r.Policy.FallbackStale
	if !hasFallback || !r.storeFailed(f) {
		return Answer{}, false
	}
	if stale, ok := r.stale.serve(f, base.WhyRedis); ok {
		return stale, true
	}
	if r.Policy.FallbackError {
		r.Counters.Unavailable.Add(1)
		return Answer{Err: base.ErrUnavailable}, true
	}
	return Answer{}, false
}

// storeFailed reports whether a flight needs the loader because of an outage. A pending delete alone is not one.
func (r *resolver) storeFailed(f *flight) bool {
	why := f.why()
	if why == base.WhyBypassed {
		return r.Client.Backend.Failing()
	}
	return why == base.WhyRedis
}

// beginLoad records the state from before a load.
func (r *resolver) beginLoad(g *group, flights []*flight) loadRun {
	run := loadRun{began: r.Now(), tags: r.tiers.Validity.TagStamp(), ticket: r.verifier.NextTicket()}
	run.nested = r.recordStart(flights, run.began)
	if g.Session != nil { // the loader may pass its token on
		run.nested = &mode.Mode{Consistent: run.nested.Consistent, Session: g.Session}
	}
	return run
}

// callLoader calls the loader, and sets the lag limits of the results that a replica may have produced.
func (r *resolver) callLoader(g *group, flights []*flight, run *loadRun) {
	keys := make([]base.Key, len(flights))
	lag := r.entries.NewLagCheck(run.began)
	for i, f := range flights {
		keys[i] = f.Key
		lag.Add(&f.Item, f.degraded())
	}
	purpose := flights[0].need.purpose
	ctx, span := r.runner.StartSpan(&g.Group, flights[0].why(), len(keys))

	call := loading.Call{Keys: keys, Mode: run.nested, Recent: true, Repeats: purpose.repeatsRequest()}
	if !purpose.needsPrimary() {
		call.Recent = lag.CheckKeys(ctx)
	}
	run.Loaded = r.runner.Load(ctx, &g.Group, call)

	// Tags are known only now. A loader that was told to choose the replica gets a second call.
	tagsRecent := lag.CheckTags(ctx, run.RowAt)
	if tagsRecent && run.AskedRecent && !call.Recent {
		call.Recent = true
		run.Loaded = r.runner.Load(ctx, &g.Group, call)
	}

	for i, f := range flights { // a result must not outlive a lagging row that it was built from
		f.lagLimit = base.Earlier(lag.Limit(i), run.At(i).LagLimit)
	}
	span.End(base.ErrorType(run.Err))
	run.abandoned = r.runner.History.AbandonedEarly(g.Context, r.Now().Sub(run.began), run.Err)
}
