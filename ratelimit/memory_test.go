package ratelimit_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

func newLocal(t *testing.T, options ratelimit.Options) *ratelimit.Limiter {
	t.Helper()
	l, err := ratelimit.NewLocal("test", options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	return l
}

// withoutRedis returns a limiter whose server has been killed.
func withoutRedis(t *testing.T, options ratelimit.Options) *ratelimit.Limiter {
	server := redistest.Start(t)
	l := newLimiter(t, server.Client(t), options)
	server.Kill(t)
	return l
}

// passing returns how many of 1,000 concurrent calls are allowed.
func passing(t *testing.T, l *ratelimit.Limiter, limit ratelimit.Limit) int64 {
	var allowed atomic.Int64
	var callers sync.WaitGroup
	for range 10 {
		callers.Go(func() {
			for range 100 {
				if r, err := l.Allow(t.Context(), fmt.Sprintf("%#v", limit), limit); err != nil {
					t.Error(err)
				} else if r.Allowed {
					allowed.Add(1)
				}
			}
		})
	}
	callers.Wait()
	return allowed.Load()
}

func TestLimit_HoldsWithoutRedis(t *testing.T) {
	for name, c := range map[string]struct {
		limiter *ratelimit.Limiter
		want    int64
	}{
		"the default": {withoutRedis(t, ratelimit.Options{}), 5},
		"FailOpen":    {withoutRedis(t, ratelimit.Options{OnFailure: ratelimit.FailOpen}), 1000},
		"NewLocal":    {newLocal(t, ratelimit.Options{OnFailure: ratelimit.FailClosed}), 5},
	} {
		for _, limit := range []ratelimit.Limit{ratelimit.PerHour(5), ratelimit.PerHour(5).Fixed(), ratelimit.PerHour(5).Strict()} {
			if got := passing(t, c.limiter, limit); got != c.want {
				t.Errorf("%s, %+v: %d calls passed, want %d", name, limit, got, c.want)
			}
		}
	}
}

// Each of several workers would otherwise use the whole limit of a third party.
func TestWait_KeepsItsShareByDefault(t *testing.T) {
	for policy, want := range map[ratelimit.Policy]int{{}: 10, ratelimit.FailOpen: 10, ratelimit.FailLocal(1): 100} {
		l := withoutRedis(t, ratelimit.Options{OnFailure: policy})
		ctx, cancel := contextFor(t, time.Minute)
		passed := 0
		for l.Wait(ctx, "api", ratelimit.PerHour(100).Fixed()) == nil {
			passed++
		}
		cancel()
		if passed != want {
			t.Errorf("%v: %d calls passed, want %d", policy, passed, want)
		}
	}
}

// The pauses are whole seconds, so that many calls fit exactly. A sliding window has other steps in memory; see strict_test.go.
func TestNewLocal_DecidesLikeRedis(t *testing.T) {
	for _, limit := range []ratelimit.Limit{
		ratelimit.PerMinute(3), ratelimit.PerMinute(7).Burst(4), ratelimit.PerMinute(60).Burst(3), ratelimit.PerMinute(5).Fixed(),
		ratelimit.PerCalendarHour(40, time.UTC),
	} {
		synctest.Test(t, func(t *testing.T) {
			shared, local := newLimiter(t, dialFake(t), ratelimit.Options{}), newLocal(t, ratelimit.Options{})
			random := rand.New(rand.NewPCG(1, 2))
			for step := range 300 {
				time.Sleep(time.Duration(random.IntN(4)*random.IntN(20)) * time.Second)
				cost := 1 + random.Int64N(3)
				want, got := allow(t, shared, "id", cost, limit), allow(t, local, "id", cost, limit)
				late := (got.RetryAfter - want.RetryAfter).Abs()
				if got.Allowed != want.Allowed || got.Remaining != want.Remaining || late > time.Microsecond || got.Source != ratelimit.SourceLocal {
					t.Fatalf("%+v, step %d: got %+v, want %+v", limit, step, got, want)
				}
				if random.IntN(5) == 0 {
					if err := errors.Join(shared.GiveBack(t.Context(), want), local.GiveBack(t.Context(), got)); err != nil {
						t.Fatal(err)
					}
				}
			}
		})
	}
}

func TestNewLocal_SupportsEveryCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, ctx, limit := newLocal(t, ratelimit.Options{}), t.Context(), ratelimit.PerMinute(4).Strict()
		expect := func(after string, err error, id string, want int64) {
			t.Helper()
			r, peekErr := l.Peek(ctx, id, limit)
			if err != nil || peekErr != nil || r.Remaining != want {
				t.Errorf("after %s: %d remain, want %d; %v, %v", after, r.Remaining, want, err, peekErr)
			}
		}
		r := allow(t, l, "a", 3, limit, ratelimit.PerMinute(3).Shadow())
		expect("Settle", l.Settle(ctx, r, 2), "a", 2)
		if r := allow(t, l, "a", 2, limit, ratelimit.PerMinute(3).Shadow()); !r.Allowed || len(r.ShadowRefused) != 1 {
			t.Errorf("with a shadow limit: %+v", r)
		}
		requests := []ratelimit.Request{{ID: "b", Limits: []ratelimit.Limit{limit}}, {ID: "a", Limits: []ratelimit.Limit{limit}}}
		_, err := l.AllowAll(ctx, requests...)
		expect("a denied AllowAll", err, "b", 4)
		_, err = l.AllowMany(ctx, requests)
		expect("AllowMany", err, "b", 3)
		began := time.Now()
		expect("Wait", l.Wait(ctx, "a", limit), "a", 3)
		if waited := time.Since(began); waited != time.Minute {
			t.Errorf("waited for %v", waited)
		}
		expect("Reset", l.Reset(ctx, "a"), "a", 4)
		if s := l.Stats(); s.Allowed != 4 || s.Refused != 3 || s.Undecided != 0 || s.ShadowRefused != 1 {
			t.Errorf("Stats = %+v", s)
		}
		err = l.Close()
		if _, allowErr := l.Allow(ctx, "a", limit); err != nil || !errors.Is(allowErr, ratelimit.ErrClosed) || !errors.Is(l.Reset(ctx, "a"), ratelimit.ErrClosed) {
			t.Errorf("after Close: %v, %v", err, allowErr)
		}
	})
}

func TestNewLocal_ChangingLimitKeepsItsUsage(t *testing.T) {
	for _, plan := range []ratelimit.Limit{ratelimit.PerHour(100), ratelimit.PerHour(100).Fixed(), ratelimit.PerHour(100).Strict()} {
		for name, other := range map[string]ratelimit.Limit{"smaller": ratelimit.PerHour(5).Strict(), "fixed": ratelimit.PerHour(100).Fixed()} {
			synctest.Test(t, func(t *testing.T) {
				l, passed := newLocal(t, ratelimit.Options{}), 0
				for i := range 1000 {
					limit := plan
					if i%10 == 9 {
						limit = other
					}
					if allow(t, l, "id", 1, limit.Named("plan")).Allowed {
						passed++
					}
				}
				if passed != 100 {
					t.Errorf("%+v and a %s one: %d calls passed, want 100", plan, name, passed)
				}
			})
		}
	}
}

// TestNewLocal_ChangesLimitsLikeRedis_Long mixes versions of one limit and settles earlier calls. No time passes, because what
// carries over is then an estimate; see planModel.
func TestNewLocal_ChangesLimitsLikeRedis_Long(t *testing.T) {
	redistest.Slow(t)
	var limits []ratelimit.Limit
	for _, count := range []int64{5, 10, 20} {
		for _, l := range []ratelimit.Limit{ratelimit.PerMinute(count), ratelimit.PerHour(count)} {
			limits = append(limits, l, l.Fixed(), l.Strict())
		}
		limits = append(limits, ratelimit.PerCalendarDay(count, time.UTC))
	}
	synctest.Test(t, func(t *testing.T) {
		shared, local := newLimiter(t, dialFake(t), ample), newLocal(t, ratelimit.Options{})
		for seed := range uint64(100) {
			random, id, name := rand.New(rand.NewPCG(seed, 1)), fmt.Sprint(seed), []string{"plan", ""}[seed%2]
			var allowed [][2]ratelimit.Result
			for step := range 20 {
				if len(allowed) > 0 && random.IntN(3) == 0 {
					earlier, actual := allowed[random.IntN(len(allowed))], random.Int64N(14)
					if err := errors.Join(shared.Settle(t.Context(), earlier[0], actual), local.Settle(t.Context(), earlier[1], actual)); err != nil {
						t.Fatal(err)
					}
					continue
				}
				limit, cost := limits[random.IntN(len(limits))].Named(name), 1+random.Int64N(4)
				want, got := allow(t, shared, id, cost, limit), allow(t, local, id, cost, limit)
				if got.Allowed != want.Allowed || want.Source == ratelimit.SourceRedis && got.Remaining != want.Remaining {
					t.Fatalf("seed %d, step %d: got %+v, want %+v", seed, step, got, want)
				}
				if got.Allowed {
					allowed = append(allowed, [2]ratelimit.Result{want, got})
				}
			}
		}
	})
}

func TestNew_RefusesUnprintableNames(t *testing.T) {
	for _, name := range []string{"", "api\n", "\x1b[2J", "\xff"} {
		if _, err := ratelimit.NewLocal(name, ratelimit.Options{}); !errors.As(err, new(*ratelimit.ConfigError)) {
			t.Errorf("%q: %v", name, err)
		}
	}
}
