package cache_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// One process's load never ends. Processes that know the usual load time start their own.
func TestHedge_HungProcessDelaysOthersBriefly(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t)
	hangs := newGate(t)
	a := w.instance(t, withHeartbeat(slowHeartbeat), func(s *setup) {
		s.loader = func(ctx context.Context, _ []string) (map[string]string, error) { return nil, hangs.pass(ctx) }
	})
	b := w.instance(t, withHeartbeat(slowHeartbeat))
	w.put("k", v1)
	w.put("usual", v0)
	b.awaitLive(t)
	b.mustGet(t, "usual", v0)
	first := a.startGet(t.Context(), "k")
	hangs.await(t, "the load that hangs")
	began := time.Now()
	b.mustGet(t, "k", v1)
	if took := time.Since(began); took > 5*time.Second { // a load may take 10 s
		t.Errorf("it took %v", took)
	}
	hangs.open()
	receive(t, "the end of the load that hung", first)
}

// The load that the caller joined times out, and the next load supplies its value.
func TestGet_LateJoinerHasItsOwnLoadTimeout(t *testing.T) {
	redistest.Slow(t)
	const limit = 2 * time.Second
	reads := map[string]func(context.Context, *instance) (string, error){
		"Get": func(ctx context.Context, i *instance) (string, error) { return i.Get(ctx, "k") },
		"GetMany": func(ctx context.Context, i *instance) (string, error) {
			rows, err := i.GetMany(ctx, []string{"k", "other"})
			return rows["k"], err
		},
	}
	for name, read := range reads {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var loads atomic.Int64
			begun := make(chan struct{}, 10)
			i := newWorld(t).instance(t, func(s *setup) {
				s.policy = cache.Policy{TTL: time.Minute, LoadTimeout: limit}
				s.loader = func(ctx context.Context, keys []string) (map[string]string, error) {
					begun <- struct{}{}
					if loads.Add(1) == 1 {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					rows := map[string]string{}
					for _, key := range keys {
						rows[key] = v1
					}
					return rows, nil
				}
			})
			first := i.startGet(t.Context(), "k")
			receive(t, "the load that hangs", begun)
			time.Sleep(limit / 2) // the delay of the second caller
			late := start(func() (string, error) { return read(t.Context(), i) })
			if a := receive(t, "the first caller", first); !errors.Is(a.err, context.DeadlineExceeded) {
				t.Errorf("the first caller: %v", a)
			}
			receive(t, "the late caller", late).must(t, v1)
		})
	}
}
