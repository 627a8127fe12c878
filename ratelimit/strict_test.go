package ratelimit_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// TestStrict_NoIntervalExceedsLimit_Long checks that no interval of one period exceeds the limit, wherever it
// starts. A rejected call is admitted exactly at RetryAfter, which is at most a sixtieth of the period later
// than necessary.
func TestStrict_NoIntervalExceedsLimit_Long(t *testing.T) {
	redistest.Slow(t)
	rapid.Check(t, func(rt *rapid.T) {
		count := rapid.Int64Range(1, 20).Draw(rt, "count")
		period := time.Duration(rapid.Int64Range(1, 100_000).Draw(rt, "ms")) * time.Millisecond
		limit := ratelimit.Per(count, period).Strict()
		step := 61*((period+59*time.Microsecond)/60).Truncate(time.Microsecond) - period
		pauses := rapid.SliceOfN(rapid.Int64Range(0, int64(period/time.Microsecond)*2/count), 1, 60).Draw(rt, "pauses")
		costs := rapid.SliceOfN(rapid.Int64Range(1, max(1, count/2)), len(pauses), len(pauses)).Draw(rt, "costs")
		inMemory := rapid.Bool().Draw(rt, "in memory")
		wrong := ""
		synctest.Test(t, func(t *testing.T) {
			l := newLimiter(t, dialFake(t), ratelimit.Options{Namespace: "strict"})
			if inMemory {
				l = newLocal(t, ratelimit.Options{})
			}
			var passed []time.Time // one for each request
			within := func(now time.Time, d time.Duration) (n int64) {
				for _, at := range passed {
					if now.Sub(at) < d {
						n++
					}
				}
				return n
			}
			call := func(cost int64) ratelimit.Result {
				r := allow(t, l, "id", cost, limit)
				now := time.Now()
				switch used := within(now, period); {
				case r.Allowed && used+cost > count:
					wrong = fmt.Sprintf("%d passed within %v, and %d more", used, period, cost)
				case !r.Allowed && within(now, period+step)+cost <= count:
					wrong = fmt.Sprintf("a call was refused after %d within %v", used, period)
				}
				if r.Allowed {
					for range cost {
						passed = append(passed, now)
					}
				}
				if least, most := count-within(now, period+step), count-within(now, period); r.Remaining < least || r.Remaining > most {
					wrong = fmt.Sprintf("%d remain, want %d to %d", r.Remaining, least, most)
				}
				return r
			}
			for i, pause := range pauses {
				time.Sleep(time.Duration(pause) * time.Microsecond)
				r := call(costs[i])
				if !r.Allowed && wrong == "" {
					time.Sleep(r.RetryAfter - time.Microsecond)
					if call(costs[i]).Allowed {
						wrong = "a call passed before its RetryAfter"
					}
					time.Sleep(time.Microsecond)
					if r = call(costs[i]); !r.Allowed && wrong == "" {
						wrong = "a call was refused after its RetryAfter"
					}
				}
				if wrong != "" {
					wrong = fmt.Sprintf("step %d: %s", i, wrong)
					return
				}
			}
			r, err := l.Peek(t.Context(), "id", limit)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(r.ResetAfter)
			if r, err = l.Peek(t.Context(), "id", limit); r.Remaining != count || err != nil {
				wrong = fmt.Sprintf("%d of %d remain after ResetAfter, %v", r.Remaining, count, err)
			}
		})
		if wrong != "" {
			rt.Fatal(wrong)
		}
	})
}

// TestStrict_SupportsCommonOperations checks that a strict window is exact for concurrent callers, combines
// with other limits, supports refunds and can be changed to another kind.
func TestStrict_SupportsCommonOperations(t *testing.T) {
	server := redistest.Shared(t)
	l := newLimiter(t, server.Client(t), ample)
	strict := ratelimit.PerHour(5).Strict().Named("attempts")
	hourly := ratelimit.PerHour(50).Named("hourly")
	var last ratelimit.Result
	for i := range 7 {
		r := allow(t, l, "several", 1, hourly, strict)
		if r.Allowed {
			last = r
		}
		if r.Allowed != (i < 5) || r.Limit != strict || r.Limits[0].Remaining != int64(max(45, 49-i)) {
			t.Errorf("%d: %+v", i, r)
		}
	}
	if err := l.GiveBack(t.Context(), last); err != nil {
		t.Error(err)
	}
	if r := allow(t, l, "several", 1, hourly, strict); !r.Allowed || r.Remaining != 0 {
		t.Errorf("%+v", r)
	}
	for name, other := range map[string]ratelimit.Limit{
		"a bucket": ratelimit.PerHour(8).Named("attempts"), "a fixed window": ratelimit.PerHour(8).Fixed().Named("attempts"),
		"a higher one": ratelimit.PerHour(8).Strict().Named("attempts"),
	} {
		allow(t, l, name, 4, strict)
		if r := allow(t, l, name, 1, other); r.Remaining != 3 {
			t.Errorf("the limit became %s: %+v", name, r.State)
		}
		if r := allow(t, l, name, 1, strict); r.Allowed || r.Remaining != 0 {
			t.Errorf("the limit changed back from %s: %+v", name, r.State)
		}
	}
	for _, bad := range []ratelimit.Limit{strict.Fixed(), strict.Burst(9), ratelimit.PerHour(1 << 60).Strict()} {
		if bad.Check() == nil {
			t.Errorf("%+v was taken", bad)
		}
	}
	day := ratelimit.Per(1_000_000, 24*time.Hour).Strict()
	for range 20 {
		allow(t, l, "memory", 1000, day)
	}
	keys, err := server.Client(t).Keys(t.Context(), "*memory").Result()
	if err != nil || len(keys) != 1 {
		t.Fatal(keys, err)
	}
	if text := server.Client(t).Get(t.Context(), keys[0]).Val(); len(text) > 80 || !strings.Contains(text, ":") {
		t.Errorf("%d bytes: %q", len(text), text)
	}
}

func TestStrict_HoldsWithoutRedis(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb := dialFake(t)
		l := newLimiter(t, rdb, ratelimit.Options{OnFailure: ratelimit.FailLocal(1)})
		limit := ratelimit.PerMinute(5).Strict()
		allow(t, l, "id", 2, limit)
		_ = rdb.Close()
		var passed []time.Time
		for range 600 {
			time.Sleep(time.Second)
			r, err := l.Allow(t.Context(), "id", limit)
			if err != nil {
				t.Fatal(err)
			}
			if r.Allowed {
				passed = append(passed, time.Now())
			}
		}
		for i := range passed[5:] {
			if d := passed[i+5].Sub(passed[i]); d < time.Minute {
				t.Fatalf("six calls passed within %v", d)
			}
		}
		if len(passed) < 40 {
			t.Errorf("%d calls passed in ten minutes", len(passed))
		}
	})
}

// TestStrict_HoldsAcrossChangesAndRefunds checks that the limit holds when its numbers change back and forth,
// and when an old charge is refunded.
func TestStrict_HoldsAcrossChangesAndRefunds(t *testing.T) {
	const period = time.Minute
	small, large := ratelimit.Per(5, period).Strict().Named("x"), ratelimit.Per(10, period).Strict().Named("x")
	for name, use := range map[string]func(t *testing.T, try func(ratelimit.Limit, int) ratelimit.Result, back func(ratelimit.Result)){
		"two sets of numbers": func(_ *testing.T, try func(ratelimit.Limit, int) ratelimit.Result, _ func(ratelimit.Result)) {
			try(small, 5)
			time.Sleep(period / 2)
			try(large, 5)
		},
		"a slow check": func(_ *testing.T, try func(ratelimit.Limit, int) ratelimit.Result, back func(ratelimit.Result)) {
			right := try(small, 1)
			time.Sleep(period / 2)
			try(small, 4)
			back(right)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLimiter(t, dialFake(t), ratelimit.Options{})
				passed := map[time.Time]int{} // by arrival time
				try := func(limit ratelimit.Limit, n int) (last ratelimit.Result) {
					for range n {
						if r := allow(t, l, "id", 1, limit); r.Allowed {
							passed[time.Now()]++
							last = r
						}
					}
					return last
				}
				use(t, try, func(r ratelimit.Result) {
					for at := range passed {
						if passed[at] == 1 { // the only call at that time
							delete(passed, at)
						}
					}
					if err := l.GiveBack(t.Context(), r); err != nil {
						t.Error(err)
					}
				})
				for range 120 {
					time.Sleep(time.Second)
					before := len(passed)
					try(small, 10)
					n := 0
					for at, count := range passed {
						if time.Since(at) < period {
							n += count
						}
					}
					if n > 5 && len(passed) > before {
						t.Fatalf("%d passed within a period, and the last of them under a limit of 5", n)
					}
				}
				if len(passed) < 3 {
					t.Errorf("calls passed at only %d distinct times", len(passed))
				}
			})
		})
	}
}

func TestStrict_FailLocalAtHalfTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb := dialFake(t)
		l := newLimiter(t, rdb, ratelimit.Options{OnFailure: ratelimit.FailLocal(1)})
		rdb.LPush(t.Context(), l.Key("id"), "wrong type")
		for i := range 30 {
			if r, err := l.Allow(t.Context(), "id", ratelimit.PerSecond(10).Strict()); !r.Allowed || r.Source != ratelimit.SourceLocal {
				t.Fatalf("call %d: %+v, %v", i, r, err)
			}
			time.Sleep(200 * time.Millisecond)
		}
	})
}
