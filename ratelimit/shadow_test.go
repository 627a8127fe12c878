package ratelimit_test

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// Two limiters get the same calls, one of them with an additional shadow limit that even has the same name.
func TestShadow_NeverChangesAnEnforcedDecision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb, random := cachetest.NewRedis(t).Client(), rand.New(rand.NewPCG(1, 1))
		limiters := []*ratelimit.Limiter{newLimiter(t, rdb, ratelimit.Options{Namespace: "plain"}), newLimiter(t, rdb, ratelimit.Options{Namespace: "mixed"})}
		limits := []ratelimit.Limit{ratelimit.PerSecond(2).Named("plan").Shadow(), ratelimit.PerSecond(6).Named("plan")}
		for range 100 {
			time.Sleep(time.Duration(random.IntN(200)) * time.Millisecond)
			kind, cost := random.IntN(5), 1+random.Int64N(3)
			var results [2]ratelimit.Result
			for i, l := range limiters {
				var r ratelimit.Result
				var err error
				switch request := (ratelimit.Request{ID: "ada", Cost: cost, Limits: limits[1-i:]}); kind {
				case 0:
					r, err = l.Peek(t.Context(), request.ID, request.Limits...)
				case 1:
					r, err = l.AllowAll(t.Context(), []ratelimit.Request{{ID: "all", Limits: limits[:1]}, request}[1-i:]...)
				case 2:
					many, failure := l.AllowMany(t.Context(), []ratelimit.Request{request})
					r, err = many[0], failure
				default:
					r = allow(t, l, request.ID, cost, request.Limits...)
					err = l.Settle(t.Context(), r, 1)
				}
				if err != nil {
					t.Fatal(err)
				}
				results[i] = ratelimit.Result{Allowed: r.Allowed, Source: r.Source, Err: r.Err, State: r.State, Limits: r.Limits}
			}
			if !reflect.DeepEqual(results[0], results[1]) {
				t.Fatalf("call %d: %+v with a shadow limit, want %+v", kind, results[1], results[0])
			}
		}
		if a, b := limiters[0].Stats(), limiters[1].Stats(); a.Allowed != b.Allowed || a.Refused != b.Refused || b.Refused*b.ShadowAllowed*b.ShadowRefused == 0 {
			t.Errorf("%+v with a shadow limit, and %+v without", b, a)
		}
	})
}

func TestShadow_CountsLikeAnEnforcedLimit(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ratelimit.Options{Budget: time.Minute})
	shadow, enforced := ratelimit.PerHour(2).Fixed().Shadow(), ratelimit.PerHour(1)
	want := func(r ratelimit.Result, allowed bool, refused ...ratelimit.Limit) ratelimit.Result {
		t.Helper()
		if r.Allowed != allowed || !slices.Equal(r.ShadowRefused, refused) {
			t.Errorf("got %+v, want %v and %v", r, allowed, refused)
		}
		return r
	}
	want(allow(t, l, "ada", 3, shadow), true, shadow) // it never fits
	want(allow(t, l, "ada", 1, shadow, enforced), true)
	want(allow(t, l, "ada", 1, shadow, enforced), false) // a denied call is not charged
	last := want(allow(t, l, "ada", 1, shadow), true)
	want(allow(t, l, "ada", 1, shadow), true, shadow)
	if err := errors.Join(l.Wait(t.Context(), "ada", shadow), l.GiveBack(t.Context(), last)); err != nil {
		t.Fatal(err)
	}
	want(allow(t, l, "ada", 1, shadow), true)
	if err := l.Reset(t.Context(), "ada"); err != nil {
		t.Fatal(err)
	}
	want(allow(t, l, "ada", 2, shadow), true)
	if s := l.Stats(); s.Allowed != 7 || s.Refused != 1 || s.ShadowAllowed != 4 || s.ShadowRefused != 3 {
		t.Errorf("%+v", s)
	}
}

func TestShadow_DoesNotFailClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := cachetest.NewRedis(t)
		server.Down() // first, or the limiter could keep a closed connection for after the outage
		l := newLimiter(t, server.Client(), ratelimit.Options{OnFailure: ratelimit.FailClosed})
		synctest.Wait()
		if r := allow(t, l, "ada", 1, ratelimit.PerHour(1).Shadow()); !r.Allowed || r.Source != ratelimit.SourceShadow || l.Stats().ShadowUndecided != 1 {
			t.Errorf("%+v, %+v", r, l.Stats())
		}
		for range 8 { // enough failures to open a circuit breaker
			allow(t, l, "ada", 1, ratelimit.PerHour(1).Shadow())
		}
		server.Up()
		if r := allow(t, l, "grace", 1, ratelimit.PerHour(1)); !r.Allowed {
			t.Errorf("an enforced limit after the outage: %+v", r)
		}
	})
}

func TestShadow_AllowAllChargesAllOrNone(t *testing.T) {
	l := newLimiter(t, redistest.Shared(t).Client(t), ratelimit.Options{Budget: time.Minute})
	user, team := []ratelimit.Limit{ratelimit.PerHour(1).Shadow()}, []ratelimit.Limit{ratelimit.PerHour(5).Fixed().Shadow()}
	for i := range 10 {
		r, err := l.AllowAll(t.Context(), ratelimit.Request{ID: "ada", Limits: user}, ratelimit.Request{ID: "team", Limits: team},
			ratelimit.Request{ID: "tokens", Cost: 100, Limits: []ratelimit.Limit{ratelimit.PerHour(100_000)}})
		if err = errors.Join(err, l.Settle(t.Context(), r, 900)); err != nil || !slices.Equal(r.ShadowRefused, user[:min(i, 1)]) {
			t.Fatalf("call %d: %v, %v", i, r.ShadowRefused, err)
		}
	}
	if s := l.Stats(); s.Allowed != 10 || s.ShadowAllowed != 1 || s.ShadowRefused != 9 {
		t.Errorf("each call must count once: %+v", s)
	}
}
