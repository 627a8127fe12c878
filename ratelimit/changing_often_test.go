package ratelimit_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// callFor calls a limiter for some time, and returns the times of the admitted calls.
func callFor(t *testing.T, l *ratelimit.Limiter, total, pause time.Duration, limits func(call int) []ratelimit.Limit) (admitted []time.Duration) {
	began := time.Now()
	for call := range int(total / pause) {
		if allow(t, l, "id", 1, limits(call)...).Allowed {
			admitted = append(admitted, time.Since(began))
		}
		time.Sleep(pause)
	}
	return admitted
}

// TestChangingPeriod_InEveryCall_Long checks that the error of carrying usage over does not grow with each call. The periods are an hour
// and up to a spread, and the caller wants more than its limit. Other seeds can lose a few more steps of a strict window in Redis.
func TestChangingPeriod_InEveryCall_Long(t *testing.T) {
	redistest.Slow(t)
	const count, total, pause = 40, 4 * time.Hour, 20 * time.Second
	const rounding = 2 * time.Minute // two steps of a strict window
	jitter := func(_ int, spread time.Duration, r *rand.Rand) time.Duration {
		return time.Duration(r.Int64N(int64(spread))).Truncate(time.Millisecond)
	}
	for name, change := range map[string]struct {
		spread time.Duration
		extra  func(call int, spread time.Duration, r *rand.Rand) time.Duration
	}{
		"growing": {time.Second, func(call int, _ time.Duration, _ *rand.Rand) time.Duration {
			return time.Duration(call) * time.Millisecond
		}},
		"shrinking": {time.Second, func(call int, spread time.Duration, _ *rand.Rand) time.Duration {
			return spread - time.Duration(call)*time.Millisecond
		}},
		"repeating": {40 * time.Second, func(call int, spread time.Duration, r *rand.Rand) time.Duration {
			return jitter(call, spread, r).Truncate(time.Second)
		}},
		"some jitter": {90 * time.Second, jitter},
		"much jitter": {10 * time.Minute, jitter},
		"huge jitter": {2 * time.Hour, jitter},
	} {
		for _, algorithm := range []string{"fixed", "strict"} {
			t.Run(name+" "+algorithm, func(t *testing.T) {
				inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
					random := rand.New(rand.NewPCG(2, 2))
					admitted := callFor(t, l, total, pause, func(call int) []ratelimit.Limit {
						limit := ratelimit.Per(count, time.Hour+change.extra(call, change.spread, random))
						return []ratelimit.Limit{algorithms[algorithm](limit.Named("plan"))}
					})
					for i, at := range admitted {
						replaced := total
						if i+count < len(admitted) {
							replaced = admitted[i+count]
						}
						tooLong := replaced-at > time.Hour+change.spread+rounding
						tooShort := algorithm == "strict" && replaced < total && replaced-at < time.Hour-rounding
						if tooLong || tooShort {
							t.Fatalf("the call at %v counted for %v", at, replaced-at)
						}
					}
					if len(admitted) < count || len(admitted) > 5*count { // a change can admit one extra capacity
						t.Errorf("%d calls were admitted", len(admitted))
					}
				})
			})
		}
	}
}

// TestChangingCount_InEveryCall_Long checks a strict window with several calls in each step. Beside it is a version with longer steps.
func TestChangingCount_InEveryCall_Long(t *testing.T) {
	redistest.Slow(t)
	for _, name := range []string{"plan", ""} { // two unnamed limits that change become versions of one
		inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
			hourly := func(count int) ratelimit.Limit { return ratelimit.PerHour(int64(count)).Strict().Named(name) }
			daily := func(count int) ratelimit.Limit { return ratelimit.Per(int64(count), 24*time.Hour).Strict().Named(name) }
			admitted := callFor(t, l, 150*time.Minute, 20*time.Second, func(call int) []ratelimit.Limit {
				switch {
				case name == "":
					return []ratelimit.Limit{hourly(1000 - call), daily(2000 + call)}
				case call == 0:
					return []ratelimit.Limit{daily(2000)}
				}
				return []ratelimit.Limit{hourly(1000 - call)}
			})
			if used := 5000 - peek(t, l, hourly(5000)).Remaining; len(admitted) != 450 || used < 179 || used > 183 {
				t.Errorf("%q: %d calls were admitted and %d count, want 450 and those of an hour", name, len(admitted), used)
			}
		})
	}
}

// TestChangingPeriod_MemoryMatchesRedis_Long checks fixed windows, which are exact in both. Far more versions are in use than are kept.
func TestChangingPeriod_MemoryMatchesRedis_Long(t *testing.T) {
	redistest.Slow(t)
	const count, pause = 10, 15 * time.Second
	for seed := range uint64(12) {
		spread := []time.Duration{10 * time.Minute, 2 * time.Hour}[seed%2]
		var admitted [][]time.Duration
		inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
			random := rand.New(rand.NewPCG(seed, 2))
			admitted = append(admitted, callFor(t, l, 4*time.Hour, pause, func(int) []ratelimit.Limit {
				extra := time.Duration(random.Int64N(int64(spread))).Truncate(time.Millisecond)
				return []ratelimit.Limit{ratelimit.Per(count, time.Hour+extra).Fixed().Named("plan")}
			}))
		})
		if inRedis, inMemory := admitted[0], admitted[1]; len(inRedis) > 4*count || !slices.Equal(inRedis, inMemory) {
			t.Errorf("seed %d: Redis admitted the calls at %v, and memory those at %v", seed, inRedis, inMemory)
		}
	}
}
