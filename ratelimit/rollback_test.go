package ratelimit_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

const month = 30 * 24 * time.Hour

func TestAllowAll_RollbacksRestoreWholeRequests(t *testing.T) {
	l := newLimiter(t, redistest.SharedCluster(t).Client(t), ample)
	wide, narrow := ratelimit.Per(500, month), ratelimit.Per(11, month)
	for name, third := range map[string]ratelimit.Limit{"bucket": narrow, "fixed": narrow.Fixed(), "strict": narrow.Strict()} {
		var allowed atomic.Int64
		var callers sync.WaitGroup
		for range 60 {
			callers.Go(func() {
				r, err := l.AllowAll(t.Context(),
					ratelimit.Request{ID: name + "1", Limits: []ratelimit.Limit{wide}},
					ratelimit.Request{ID: name + "2", Limits: []ratelimit.Limit{wide}},
					ratelimit.Request{ID: name + "3", Limits: []ratelimit.Limit{third}})
				if err != nil || r.Err != nil {
					t.Error(err, r.Err)
				} else if r.Allowed {
					allowed.Add(1)
				}
			})
		}
		callers.Wait()
		for _, id := range []string{name + "1", name + "2"} {
			if r := allow(t, l, id, 1, wide); allowed.Load() != 11 || r.Remaining != 488 {
				t.Errorf("%s: %d calls were allowed and %d remain after one more, want 11 and 488", id, allowed.Load(), r.Remaining)
			}
		}
	}
}

// The refill during overlapping charges must be withheld from their refunds only once.
func TestGiveBack_OverlappingRefundsRestoreWholeRequests(t *testing.T) {
	down := redistest.Start(t)
	down.Kill(t)
	for name, l := range map[string]*ratelimit.Limiter{
		"Redis":     newLimiter(t, redistest.Shared(t).Client(t), ample),
		"FailLocal": newLimiter(t, down.Client(t), ratelimit.Options{Budget: 20 * time.Millisecond, OnFailure: ratelimit.FailLocal(1)}),
	} {
		limit := ratelimit.Per(500, month)
		results := make([]ratelimit.Result, 21)
		for i := range results {
			results[i], _ = l.Allow(t.Context(), "id", limit)
		}
		for _, r := range results[:20] {
			if err := l.GiveBack(t.Context(), r); err != nil {
				t.Fatal(err)
			}
		}
		if r, err := l.Allow(t.Context(), "id", limit); r.Remaining != 498 || err != nil {
			t.Errorf("%s: %d remain after two requests, want 498: %v", name, r.Remaining, err)
		}
	}
}
