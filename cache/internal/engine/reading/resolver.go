package reading

import (
	"runtime/pprof"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/internal/guard"
)

// resolver runs the steps of a miss that continue in the background: lease, wait and load.
type resolver struct {
	*base.Cache
	tiers    *tiers.Tiers
	entries  *entry.Converter
	verifier *tracking.Verifier
	runner   *loading.Runner

	flights *flightTable
	finder  *Finder
	stale   *staleValues
	filler  *filler
	churn   *churnTable

	waiters waiters
}

// startAsync runs steps for some flights of a group in another goroutine, with the profiler labels of its caller. If
// they panic, the flights fail with that error. It reports false, and fails them, if the client is closing.
func (r *resolver) startAsync(g *group, flights []*flight, steps func()) (started bool) {
	started = r.Client.Work.Go(func() {
		pprof.SetGoroutineLabels(g.Context)
		guard.Run(func() error {
			steps()
			return nil
		}, func(panicked error) {
			if panicked != nil {
				r.flights.fail(flights, panicked)
			}
		})
	})
	if !started {
		r.flights.fail(flights, base.ErrClosed)
	}
	return started
}
