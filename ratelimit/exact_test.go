package ratelimit_test

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"pgregory.net/rapid"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// model is a reference implementation of a limit, in exact fractions.
type model struct {
	limit ratelimit.Limit
	used  *big.Rat
	at    time.Time
}

func newModel(l ratelimit.Limit) *model { return &model{limit: l, used: new(big.Rat)} }

func (m *model) capacity() *big.Rat {
	if m.limit.Capacity != 0 {
		return new(big.Rat).SetInt64(m.limit.Capacity)
	}
	return new(big.Rat).SetInt64(m.limit.Count)
}

// settle advances the model to now.
func (m *model) settle(now time.Time) {
	passed := now.Sub(m.at)
	if m.limit.FixedWindow {
		if passed >= m.limit.Period || m.used.Sign() == 0 { // a window starts with its first request
			m.used, m.at = new(big.Rat), now
		}
		return
	}
	paid := new(big.Rat).SetFrac(big.NewInt(passed.Microseconds()), big.NewInt(m.limit.Period.Microseconds()))
	m.used.Sub(m.used, paid.Mul(paid, new(big.Rat).SetInt64(m.limit.Count)))
	if m.used.Sign() < 0 {
		m.used = new(big.Rat)
	}
	m.at = now
}

// time returns how long it takes to restore used, rounded up to a microsecond.
func (m *model) time(used *big.Rat) time.Duration {
	if used.Sign() <= 0 {
		return 0
	}
	if m.limit.FixedWindow {
		return m.limit.Period - time.Since(m.at)
	}
	micros := new(big.Rat).Mul(used, new(big.Rat).SetFrac(big.NewInt(m.limit.Period.Microseconds()), big.NewInt(m.limit.Count)))
	up := new(big.Int).Div(new(big.Int).Add(micros.Num(), new(big.Int).Sub(micros.Denom(), big.NewInt(1))), micros.Denom())
	return time.Duration(up.Int64()) * time.Microsecond
}

// over returns the amount by which a cost exceeds the free capacity.
func (m *model) over(cost int64) *big.Rat {
	sum := new(big.Rat).Add(m.used, new(big.Rat).SetInt64(cost))
	return sum.Sub(sum, m.capacity())
}

func (m *model) remaining() int64 {
	left := new(big.Rat).Sub(m.capacity(), m.used)
	return new(big.Int).Div(left.Num(), left.Denom()).Int64()
}

// TestLimit_MatchesModel_Long checks that arbitrary calls at arbitrary times get the model's results, to the
// microsecond.
func TestLimit_MatchesModel_Long(t *testing.T) {
	redistest.Slow(t)
	rapid.Check(t, func(rt *rapid.T) {
		var models []*model
		var limits []ratelimit.Limit
		for i := range rapid.IntRange(1, 3).Draw(rt, "limits") {
			l := ratelimit.Per(rapid.Int64Range(1, 2000).Draw(rt, "count"), time.Duration(rapid.Int64Range(1, 100_000).Draw(rt, "ms"))*time.Millisecond)
			if rapid.Bool().Draw(rt, "window") {
				l = l.Fixed()
			} else if rapid.Bool().Draw(rt, "burst") {
				l = l.Burst(rapid.Int64Range(1, 5000).Draw(rt, "capacity"))
			}
			l = l.Named(string(rune('a' + i)))
			limits, models = append(limits, l), append(models, newModel(l))
		}
		most := int64(1 << 62)
		for _, m := range models {
			most = min(most, m.capacity().Num().Int64())
		}
		type step struct {
			pause time.Duration
			cost  int64
			peek  bool
		}
		var steps []step
		for range rapid.IntRange(1, 30).Draw(rt, "steps") {
			steps = append(steps, step{
				time.Duration(rapid.Int64Range(0, 3_000_000).Draw(rt, "pause")) * time.Microsecond,
				rapid.Int64Range(1, most).Draw(rt, "cost"), rapid.Bool().Draw(rt, "peek"),
			})
		}
		wrong := "" // rapid must not be called from inside the bubble
		synctest.Test(t, func(t *testing.T) {
			l := newLimiter(t, dialFake(t), ratelimit.Options{Namespace: "exact"})
			for i, s := range steps {
				time.Sleep(s.pause)
				var got ratelimit.Result
				var err error
				if s.peek {
					s.cost = 1
					got, err = l.Peek(t.Context(), "id", limits...)
				} else {
					got, err = l.AllowN(t.Context(), "id", s.cost, limits...)
				}
				if err = errors.Join(err, got.Err); err != nil {
					wrong = err.Error()
					return
				}
				if wrong = compare(got, models, s.cost, s.peek); wrong != "" {
					wrong = fmt.Sprintf("step %d: %s", i, wrong)
					return
				}
			}
		})
		if wrong != "" {
			rt.Fatal(wrong)
		}
	})
}

// compare runs the same call on the models, and describes any difference.
func compare(got ratelimit.Result, models []*model, cost int64, peek bool) (wrong string) {
	passes := true
	for _, m := range models {
		m.settle(time.Now())
		passes = passes && m.over(cost).Sign() <= 0
	}
	if got.Allowed != passes {
		return fmt.Sprintf("allowed is %v, want %v", got.Allowed, passes)
	}
	for i, m := range models {
		retry := m.time(m.over(cost))
		if passes && !peek {
			m.used.Add(m.used, new(big.Rat).SetInt64(cost))
		}
		is := got.Limits[i]
		if is.Remaining != m.remaining() || is.RetryAfter != retry || is.ResetAfter != m.time(m.used) {
			return fmt.Sprintf("%+v by %s; want %d, retry %v, reset %v", is, got.Source, m.remaining(), retry, m.time(m.used))
		}
	}
	return ""
}

// dialFake returns a client for a private Redis inside a synctest bubble.
func dialFake(t *testing.T) *redis.Client {
	server := miniredis.NewMiniRedis()
	server.ClockTTL(true)
	t.Cleanup(server.Close)
	t.Cleanup(synctest.Wait) // a dial of go-redis can outlast its client, and must not overlap Close
	rdb := redis.NewClient(&redis.Options{
		Addr:   "127.0.0.1:1", // never dialed
		Dialer: func(context.Context, string, string) (net.Conn, error) { return server.Dial() },
	})
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

// TestLimit_IsExactOnRealRedis checks that the scripts lose no digits in a real Redis, whose Lua numbers
// differ from the in-memory server's. They must use only integers that Lua represents exactly. The refill is
// so slow that none occurs during the test.
func TestLimit_IsExactOnRealRedis(t *testing.T) {
	redistest.Slow(t)
	l := newLimiter(t, redistest.Shared(t).Client(t), ratelimit.Options{Budget: time.Second})
	wrong := 0
	for i := range 1000 {
		period := time.Duration(1+rand.Int64N(365*24*3600)) * time.Second
		limit := ratelimit.Per(1+rand.Int64N(int64(period/time.Second)), period)
		if rand.IntN(2) == 0 {
			limit = limit.Burst(1 + rand.Int64N(1_000_000))
		}
		if limit.Check() != nil {
			continue // the refill would take more than ten years
		}
		capacity := limit.Count
		if limit.Capacity != 0 {
			capacity = limit.Capacity
		}
		id, left := string(rune('a'+i%26))+time.Duration(i).String(), capacity
		for range 3 {
			n := 1 + rand.Int64N(max(1, left/3))
			r, err := l.AllowN(t.Context(), id, n, limit)
			if errors.Is(err, ratelimit.ErrNeverFits) || err != nil {
				t.Fatal(err)
			}
			if r.Allowed {
				left -= n
			}
			if r.Allowed != (left >= 0) || r.Remaining != left {
				wrong++
				t.Errorf("%v, capacity %d, cost %d: %+v, want %d", limit, capacity, n, r.State, left)
			}
		}
		if wrong > 5 {
			return
		}
	}
}
