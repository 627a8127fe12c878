package ratelimit_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// TestPeek_WritesNothing checks that inspecting a limit writes nothing to Redis, so it neither starts nor
// moves a window.
func TestPeek_WritesNothing(t *testing.T) {
	server := redistest.Start(t)
	l := newLimiter(t, server.Client(t), ample)
	const length = 1500 * time.Millisecond
	window := ratelimit.Per(5, length).Fixed()
	for i := range 100 {
		if r, err := l.Peek(t.Context(), fmt.Sprint(i), window); err != nil || !r.Allowed || r.Remaining != 5 || r.ResetAfter != 0 {
			t.Fatalf("%+v, %v", r, err)
		}
	}
	if n := server.Admin().DBSize(t.Context()).Val(); n != 0 {
		t.Errorf("%d keys after only Peek calls", n)
	}
	allow(t, l, "id", 1, window)
	began := time.Now() // or a little earlier
	for time.Since(began) < 400*time.Millisecond {
		left := length - time.Since(began)
		r, err := l.Peek(t.Context(), "id", window)
		if err != nil || r.Remaining != 4 || r.ResetAfter > left+time.Millisecond {
			t.Fatalf("%+v, %v; the window ends in %v", r, err, left)
		}
	}
	if !allow(t, l, "id", 4, window).Allowed || allow(t, l, "id", 1, window).Allowed {
		t.Error("not five in a window")
	}
	time.Sleep(time.Until(began.Add(length + time.Millisecond)))
	if !allow(t, l, "id", 5, window).Allowed {
		t.Error("the window did not end")
	}
}

// TestLimit_AdmitsDocumentedCountPerPeriod checks that each kind of limit admits the documented number of
// requests, including in periods shorter than a second. The default token bucket admits its capacity and then
// its rate in any interval. Only a fixed window admits up to twice its count around its boundary.
func TestLimit_AdmitsDocumentedCountPerPeriod(t *testing.T) {
	for name, test := range map[string]struct {
		limit       ratelimit.Limit
		least, most int
	}{
		"a bucket":               {ratelimit.Per(20, 500*time.Millisecond), 20 + 15, 20 + 20},
		"a bucket without burst": {ratelimit.Per(20, 500*time.Millisecond).Burst(1), 15, 21},
		"a fixed window":         {ratelimit.Per(20, 500*time.Millisecond).Fixed(), 20, 20},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, passed := newLimiter(t, cachetest.NewRedis(t).Client(), ample), 0
				for began := time.Now(); time.Since(began) < 495*time.Millisecond; time.Sleep(time.Millisecond) {
					if allow(t, l, name, 1, test.limit).Allowed {
						passed++
					}
				}
				if passed < test.least || passed > test.most {
					t.Errorf("%d passed in a period, want %d to %d", passed, test.least, test.most)
				}
			})
		})
	}
}

func TestWait_PacesCallsUntilReset(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	limit := ratelimit.PerSecond(20).Burst(1)
	began := time.Now()
	for range 5 {
		if err := l.Wait(t.Context(), "id", limit); err != nil {
			t.Fatal(err)
		}
	}
	if took := time.Since(began); took < 200*time.Millisecond || took > time.Second {
		t.Errorf("five calls at 20 a second took %v", took)
	}
	slow := ratelimit.PerHour(1)
	allow(t, l, "slow", 1, slow)
	ctx, cancel := contextFor(t, 5*time.Second)
	defer cancel()
	if err := l.Wait(ctx, "slow", slow); !errors.Is(err, ctx.Err()) && !errors.Is(err, errDeadline) || time.Since(began) > 3*time.Second {
		t.Errorf("%v after %v", err, time.Since(began))
	}
	if err := l.Reset(t.Context(), "slow"); err != nil {
		t.Fatal(err)
	}
	if !allow(t, l, "slow", 1, slow).Allowed {
		t.Error("it was not reset")
	}
}

func TestAllowMany_DecidesEachRequest(t *testing.T) {
	server := redistest.Start(t)
	l := newLimiter(t, server.Client(t), ample)
	var requests []ratelimit.Request
	for i := range 700 {
		requests = append(requests, ratelimit.Request{ID: fmt.Sprint(i % 350), Cost: int64(i % 2), Limits: []ratelimit.Limit{ratelimit.PerHour(1)}})
	}
	commands := server.Commands(t, func() {
		results, err := l.AllowMany(t.Context(), requests)
		if err != nil {
			t.Fatal(err)
		}
		for i, r := range results {
			if r.Err != nil || r.Allowed != (i < 350) {
				t.Fatalf("%d: %+v", i, r)
			}
		}
	})
	if commands["eval"] > 2 || commands["evalsha"] > 1200+2*24 { // the limiter's script and the shard probe are each loaded once
		t.Errorf("%v", commands)
	}
	if _, err := l.AllowMany(t.Context(), []ratelimit.Request{{ID: "x"}}); err == nil {
		t.Error("a request without limits was accepted")
	}
}

// TestGiveBack_CountsOnlyFailedAttempts checks that only failures count if each attempt is charged in advance
// and a successful one is refunded.
func TestGiveBack_CountsOnlyFailedAttempts(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ample)
	attempts, daily := ratelimit.PerHour(5).Named("attempts"), ratelimit.PerHour(50).Fixed().Named("daily")
	for i, limits := range [][]ratelimit.Limit{{attempts}, {daily, attempts}, {attempts.Strict()}} {
		id := fmt.Sprint(i, limits)
		for range 20 { // successful attempts
			r, err := l.Allow(t.Context(), id, limits...)
			if !r.Allowed || err != nil {
				t.Fatalf("%+v, %v", r, err)
			}
			for range 2 { // the second time does nothing
				if err := l.GiveBack(t.Context(), r); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := l.GiveBack(t.Context(), ratelimit.Result{Allowed: true}); err != nil { // a result without a charge
			t.Error(err)
		}
		var guesses sync.WaitGroup
		var passed atomic.Int64
		for range 50 {
			guesses.Go(func() {
				if r, err := l.Allow(t.Context(), id, limits...); r.Allowed && err == nil {
					passed.Add(1)
				}
			})
		}
		guesses.Wait()
		if n := passed.Load(); n != 5 {
			t.Errorf("%s: %d guesses passed, want 5", id, n)
		}
	}
}

// TestGiveBack_WorksWithCanceledContext checks that a refund works after its request has ended, and that an
// uncertain outcome is reported on every call.
func TestGiveBack_WorksWithCanceledContext(t *testing.T) {
	server := redistest.Start(t)
	l := newLimiter(t, server.Client(t), ratelimit.Options{Budget: 2 * time.Second}) // one call waits for all of it
	charge := func() ratelimit.Result {
		t.Helper()
		r, err := l.Allow(t.Context(), "x", ratelimit.PerHour(3))
		if !r.Allowed || r.Source != ratelimit.SourceRedis || err != nil {
			t.Fatalf("%+v, %v", r, err)
		}
		return r
	}
	gone, end := context.WithCancel(t.Context())
	end()
	if err := l.GiveBack(gone, charge()); err != nil {
		t.Error(err)
	}
	if r, err := l.Peek(t.Context(), "x", ratelimit.PerHour(3)); r.Remaining != 3 || err != nil {
		t.Errorf("%+v, %v", r, err)
	}
	r := charge()
	server.Pause(t)
	for range 2 {
		if err := l.GiveBack(t.Context(), r); err == nil {
			t.Error("a refund succeeded without a reply from Redis")
		}
	}
	server.Resume(t)
}
