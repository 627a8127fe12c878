package load

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// One process's load never ends. Processes that know the usual load time start their own.
func TestHedge_HungProcessDelaysOthersBriefly(t *testing.T) {
	redistest.Slow(t)
	w := NewWorld(t)
	hangs := NewGate(t)
	a := w.Instance(t, WithHeartbeat(SlowHeartbeat), func(s *Setup) {
		s.Loader = func(ctx context.Context, _ []string) (map[string]string, error) { return nil, hangs.Pass(ctx) }
	})
	b := w.Instance(t, WithHeartbeat(SlowHeartbeat))
	w.Put("k", V1)
	w.Put("usual", V0)
	b.AwaitLive(t)
	b.MustGet(t, "usual", V0)
	first := a.StartGet(t.Context(), "k")
	hangs.Await(t, "the load that hangs")
	began := time.Now()
	b.MustGet(t, "k", V1)
	if took := time.Since(began); took > 5*time.Second { // a load may take 10 s
		t.Errorf("it took %v", took)
	}
	hangs.Open()
	Receive(t, "the end of the load that hung", first)
}

// The load that the caller joined times out, and the next load supplies its value.
func TestGet_LateJoinerHasItsOwnLoadTimeout(t *testing.T) {
	redistest.Slow(t)
	const limit = 2 * time.Second
	reads := map[string]func(context.Context, *Instance) (string, error){
		"Get": func(ctx context.Context, i *Instance) (string, error) { return i.Get(ctx, "k") },
		"GetMany": func(ctx context.Context, i *Instance) (string, error) {
			rows, err := i.GetMany(ctx, []string{"k", "other"})
			return rows["k"], err
		},
	}
	for name, read := range reads {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var loads atomic.Int64
			begun := make(chan struct{}, 10)
			i := NewWorld(t).Instance(t, func(s *Setup) {
				s.Policy = cache.Policy{TTL: time.Minute, LoadTimeout: limit}
				s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
					begun <- struct{}{}
					if loads.Add(1) == 1 {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					rows := map[string]string{}
					for _, key := range keys {
						rows[key] = V1
					}
					return rows, nil
				}
			})
			first := i.StartGet(t.Context(), "k")
			Receive(t, "the load that hangs", begun)
			time.Sleep(limit / 2) // the delay of the second caller
			late := Start(func() (string, error) { return read(t.Context(), i) })
			if a := Receive(t, "the first caller", first); !errors.Is(a.Err, context.DeadlineExceeded) {
				t.Errorf("the first caller: %v", a)
			}
			Receive(t, "the late caller", late).Must(t, V1)
		})
	}
}
