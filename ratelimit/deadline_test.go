package ratelimit_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// forEachWindow runs a test in each store for a fixed and a strict window, which plan returns with a valid period.
func forEachWindow(t *testing.T, test func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit)) {
	for _, name := range []string{"fixed", "strict"} {
		t.Run(name, func(t *testing.T) {
			inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
				test(t, l, func(count int64, period time.Duration) ratelimit.Limit {
					return algorithms[name](ratelimit.Per(count, period.Round(time.Millisecond)).Named("plan"))
				})
			})
		})
	}
}

// admitUntil calls a limiter ever more often until shortly before a deadline, and returns how many calls were admitted.
func admitUntil(t *testing.T, l *ratelimit.Limiter, end time.Time, limit func(left time.Duration) ratelimit.Limit) (admitted int) {
	for left := time.Until(end); left > 2*time.Minute; left = time.Until(end) {
		if allow(t, l, "id", 1, limit(left)).Allowed {
			admitted++
		}
		time.Sleep(left / 5)
	}
	return admitted
}

func TestDeadline_AdmitsTheCountInEachTerm(t *testing.T) {
	for _, unit := range []time.Duration{time.Millisecond, time.Second, time.Minute} {
		t.Run(unit.String(), func(t *testing.T) {
			forEachWindow(t, func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
				for term := range 2 {
					end := time.Now().Add(24 * time.Hour)
					admitted := admitUntil(t, l, end, func(left time.Duration) ratelimit.Limit { return plan(5, left.Truncate(unit)) })
					if admitted != 5 {
						t.Errorf("term %d: %d calls were admitted, want 5", term, admitted)
					}
					time.Sleep(48 * time.Hour)
				}
			})
		})
	}
}

func TestDeadline_IsTheTimeToRetry(t *testing.T) {
	forEachWindow(t, func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
		end := time.Now().Add(24 * time.Hour)
		allow(t, l, "id", 5, plan(5, time.Until(end)))
		for _, left := range []time.Duration{15 * time.Hour, 10 * time.Minute, time.Second} {
			time.Sleep(time.Until(end) - left)
			if r := allow(t, l, "id", 1, plan(5, left)); r.Allowed || r.RetryAfter.Truncate(time.Millisecond) != left {
				t.Errorf("%v before the deadline: %+v", left, r)
			}
		}
	})
}

// TestDeadline_SamePeriodAsYesterday checks a caller that comes at the same times each day, and so names a version that is still stored.
func TestDeadline_SamePeriodAsYesterday(t *testing.T) {
	forEachWindow(t, func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
		allow(t, l, "id", 1, ratelimit.Per(9, 1000*time.Hour)) // keeps the state
		for day := range 3 {
			for _, left := range []time.Duration{23 * time.Hour, 2 * time.Hour} {
				isFirst := left > 2*time.Hour
				peeked := peek(t, l, plan(5, left))
				if r := allow(t, l, "id", 3, plan(5, left)); r.Allowed != isFirst || !isFirst && peeked.Remaining != 2 {
					t.Errorf("day %d, %v before the deadline: %+v after %+v", day, left, r, peeked)
				}
				time.Sleep(left - 2*time.Hour)
			}
			time.Sleep(3*time.Hour + 30*time.Minute)
		}
	})
}

// TestDeadline_Moves checks that a postponed deadline frees nothing before its old date. An earlier one is a change to a shorter period,
// which admits one more capacity.
func TestDeadline_Moves(t *testing.T) {
	for move, want := range map[time.Duration]int{-7 * time.Hour: 5, time.Hour: 2, 20 * time.Hour: 2} {
		forEachWindow(t, func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
			end := time.Now().Add(24 * time.Hour)
			for range 3 {
				allow(t, l, "id", 1, plan(5, time.Until(end)))
				time.Sleep(5 * time.Hour)
			}
			moved := end.Add(move)
			earliest := end.Add(min(0, move))
			if admitted := admitUntil(t, l, earliest, func(time.Duration) ratelimit.Limit { return plan(5, time.Until(moved)) }); admitted != want {
				t.Errorf("by %v: %d more calls were admitted, want %d", move, admitted, want)
			}
		})
	}
}

func TestDeadline_DoesNotApplyToAShorterPlan(t *testing.T) {
	forEachWindow(t, func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
		allow(t, l, "id", 499, plan(500, 720*time.Hour))
		time.Sleep(20 * time.Hour)
		allow(t, l, "id", 1, plan(500, 700*time.Hour))
		time.Sleep(100 * time.Hour)
		for day := range int64(3) {
			peeked := peek(t, l, plan(100, time.Minute))
			if r := allow(t, l, "id", 1, plan(100+day, 24*time.Hour)); !r.Allowed || !peeked.Allowed {
				t.Errorf("day %d: %+v after %+v", day, r, peeked)
			}
			time.Sleep(24 * time.Hour)
		}
	})
}

func TestDeadline_SurvivesAClockThatIsSetBack(t *testing.T) {
	for _, name := range []string{"fixed", "strict"} {
		server := miniredis.RunT(t)
		rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
		t.Cleanup(func() { _ = rdb.Close() })
		began := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
		for _, call := range []struct {
			at, left        time.Duration
			cost, remaining int64
		}{
			{0, time.Hour, 9, 1},
			{40 * time.Minute, 20 * time.Minute, 1, 0},
			{40*time.Minute - 2*time.Second, 20 * time.Minute, 1, 0},
			{-24 * time.Hour, 20 * time.Minute, 1, 0},
			{-23 * time.Hour, 20 * time.Minute, 1, 9},
		} {
			server.SetTime(began.Add(call.at))
			l := newLimiter(t, rdb, ample) // one that remembers no rejection
			if r := allow(t, l, "id", call.cost, algorithms[name](ratelimit.Per(10, call.left).Named("plan"))); r.Remaining != call.remaining {
				t.Errorf("%s at %v: %+v", name, call.at, r)
			}
		}
	}
}

func TestDeadline_CountChanges(t *testing.T) {
	forEachWindow(t, func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
		end := time.Now().Add(24 * time.Hour)
		admitted := admitUntil(t, l, end, func(left time.Duration) ratelimit.Limit {
			if left > 4*time.Hour {
				return plan(5, left)
			}
			return plan(8, left)
		})
		if admitted != 8 {
			t.Errorf("%d calls were admitted, want 8", admitted)
		}
	})
}

func TestDeadline_Settle(t *testing.T) {
	for _, actual := range []int64{10, 80} {
		forEachWindow(t, func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
			end := time.Now().Add(time.Hour)
			var results []ratelimit.Result
			for _, cost := range []int64{1, 50, 1} {
				results = append(results, allow(t, l, "id", cost, plan(100, time.Until(end))))
				time.Sleep(15 * time.Minute)
			}
			err := l.Settle(t.Context(), results[1], actual)
			if got := allow(t, l, "id", 1, plan(100, time.Until(end))).Remaining; err != nil || got != 97-actual {
				t.Errorf("%d remaining, %v; want %d", got, err, 97-actual)
			}
		})
	}
}

func TestDeadline_HoldsDuringAnOutage(t *testing.T) {
	forEachWindow(t, func(t *testing.T, _ *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
		rdb, end := dialFake(t), time.Now().Add(time.Hour)
		l := newLimiter(t, rdb, ratelimit.Options{})
		for range 2 {
			allow(t, l, "id", 1, plan(3, time.Until(end)))
			time.Sleep(15 * time.Minute)
		}
		rdb.Close()
		for call := range 3 {
			r, err := l.Allow(t.Context(), "id", plan(3, time.Until(end)))
			if err != nil || r.Source != ratelimit.SourceLocal || r.Allowed != (call == 0) {
				t.Errorf("call %d: %+v, %v", call, r, err)
			}
			time.Sleep(12 * time.Minute)
		}
	})
}

// TestDeadline_CoincidenceCostsOnePeriod changes a plan when the old window has exactly one new period left, as with a deadline.
// A change of the algorithm too is no deadline.
func TestDeadline_CoincidenceCostsOnePeriod(t *testing.T) {
	const month = 30 * 24 * time.Hour
	for _, before := range []string{"fixed", "strict"} {
		for _, period := range []time.Duration{time.Second, time.Hour, 24 * time.Hour} {
			forEachWindow(t, func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
				monthly, limit := algorithms[before](ratelimit.Per(5, month).Named("plan")), plan(5, period)
				allow(t, l, "id", 5, monthly)
				time.Sleep(month - period)
				var wait time.Duration
				if monthly.FixedWindow == limit.FixedWindow {
					wait = period
				}
				r := allow(t, l, "id", 1, limit)
				if r.RetryAfter.Truncate(time.Millisecond) != wait {
					t.Errorf("%s to %v: %+v", before, period, r)
				}
				time.Sleep(max(r.RetryAfter, r.ResetAfter))
				for call := range 3 {
					if r := allow(t, l, "id", 1, limit); r.Remaining != 4 {
						t.Errorf("%s to %v: call %d: %+v", before, period, call, r)
					}
					time.Sleep(2 * period)
				}
			})
		}
	}
}

// TestDeadline_CoincidenceCostsOnePeriodInPeek checks a caller that waits until Peek allows it, at any time near the end of an old window.
func TestDeadline_CoincidenceCostsOnePeriodInPeek(t *testing.T) {
	const month = 30 * 24 * time.Hour
	for _, period := range []time.Duration{time.Second, time.Minute, time.Hour, 24 * time.Hour} {
		for _, later := range []time.Duration{-5 * time.Hour, -time.Second / 2, 0, 5 * time.Hour} {
			forEachWindow(t, func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
				time.Sleep(3 * time.Hour) // into a step of the strict window
				allow(t, l, "id", 5, plan(5, month))
				time.Sleep(month - period + later)
				first := peek(t, l, plan(5, period))
				time.Sleep(first.RetryAfter)
				second := peek(t, l, plan(5, period))
				admitted := allow(t, l, "id", 1, plan(5, period)).Allowed
				if first.RetryAfter.Truncate(time.Millisecond) > period || !second.Allowed || !admitted {
					t.Errorf("%v, %v later: %+v after %+v", period, later, second, first)
				}
			})
		}
	}
}

// TestDeadline_RandomCallers_Long varies the rounding, the pauses, and the callers' clocks.
func TestDeadline_RandomCallers_Long(t *testing.T) {
	redistest.Slow(t)
	const count = 10
	for seed := range uint64(24) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			forEachWindow(t, func(t *testing.T, l *ratelimit.Limiter, plan func(int64, time.Duration) ratelimit.Limit) {
				random := rand.New(rand.NewPCG(seed, 1))
				upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
				unit := []time.Duration{time.Millisecond, time.Second, 30 * time.Second, time.Minute}[seed%4]
				term := []time.Duration{time.Hour, 24 * time.Hour, 30 * 24 * time.Hour}[seed%3]
				end := time.Now()
				for range 3 {
					end = end.Add(term)
					admitted := 0
					for left := time.Until(end); left > 2*time.Minute; left = time.Until(end) {
						skew := upTo(time.Minute + 1 - unit)
						if allow(t, l, "id", 1, plan(count, (left+skew).Truncate(unit))).Allowed {
							admitted++
						}
						time.Sleep(upTo([]time.Duration{time.Second, time.Minute, left / 20, left / 2}[random.IntN(4)]))
					}
					if admitted == 0 || admitted > count {
						t.Errorf("%d calls were admitted in a term of %v", admitted, term)
					}
					time.Sleep(time.Until(end) + time.Minute)
				}
			})
		})
	}
}

func TestLimit_RefusesAPeriodUntilADeadline(t *testing.T) {
	const left = 7*time.Hour - 177*time.Microsecond
	inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
		limit := ratelimit.Per(5, left)
		for _, refused := range []ratelimit.Limit{limit, limit.Fixed(), limit.Strict(), limit.Fixed().Named("plan"), limit.Fixed().Shadow()} {
			r, err := l.Allow(t.Context(), "id", refused)
			if r.Allowed || !errors.As(err, new(*ratelimit.ConfigError)) || !strings.Contains(err.Error(), "PerCalendarDay") {
				t.Errorf("%#v: %+v, %v", refused, r, err)
			}
		}
	})
}

func TestLimit_AcceptsAnyQuotientOfAMinute(t *testing.T) {
	for name, algorithm := range algorithms {
		for n := time.Duration(1); n <= 1000; n++ {
			if err := algorithm(ratelimit.Per(1, time.Minute/n)).Check(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

// TestQuota_UntilADeadline runs the recipe in docs/limits.md.
func TestQuota_UntilADeadline(t *testing.T) {
	inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
		limit := ratelimit.Per(500, 90*24*time.Hour).Fixed()
		for term := range 2 {
			end := time.Now().Add(20 * 24 * time.Hour)
			admitted := 0
			for left := time.Until(end); left > time.Second; left = time.Until(end) {
				if allow(t, l, "id", 100, limit).Allowed {
					admitted += 100
				}
				time.Sleep(left / 5)
			}
			if err := l.Reset(t.Context(), "id"); err != nil || admitted != 500 {
				t.Errorf("term %d: %d were admitted, %v; want 500", term, admitted, err)
			}
		}
	})
}

// TestStoredWindow_UntilADeadlineCarriesOver checks the state that v0.7.0 stores for a period that is now refused.
func TestStoredWindow_UntilADeadlineCarriesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb := dialFake(t)
		l := newLimiter(t, rdb, ample)
		state := fmt.Sprintf("plan,w,1,1,25199999823,5,%d,3;", time.Now().UnixMicro())
		if err := rdb.Set(t.Context(), l.Key("id"), state, 7*time.Hour).Err(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if r := allow(t, l, "id", 1, ratelimit.Per(5, 24*time.Hour).Fixed().Named("plan")); r.Remaining != 1 {
			t.Errorf("%+v", r)
		}
	})
}

// TestStoredWindow_KeepsItsDeadline checks the state that v0.7.0 stores for a deadline in seven hours.
func TestStoredWindow_KeepsItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb := dialFake(t)
		l := newLimiter(t, rdb, ample)
		state := fmt.Sprintf("plan,w,1,1,25199999823,5,%d,3;", time.Now().UnixMicro())
		if err := rdb.Set(t.Context(), l.Key("id"), state, 7*time.Hour).Err(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(6 * time.Hour)
		if r := allow(t, l, "id", 1, ratelimit.PerHour(5).Fixed().Named("plan")); r.Remaining != 1 {
			t.Errorf("%+v", r)
		}
	})
}
