package ratelimit_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// planModel bounds the results of a named limit whose numbers change. What carries over is an estimate, so the model
// allows any usage for one period after a change. Later, only the admitted requests may count.
type planModel struct {
	limit    ratelimit.Limit
	changed  time.Time   // of the first call with the current numbers
	admitted []time.Time // one for each unit of cost, under any numbers
}

// admittedSince returns the cost of the requests from a time on.
func (m *planModel) admittedSince(from time.Time) (n int64) {
	for _, at := range m.admitted {
		if !at.Before(from) {
			n++
		}
	}
	return n
}

// check records a result, and returns an error if it is out of bounds.
func (m *planModel) check(limit ratelimit.Limit, cost int64, got ratelimit.Result) error {
	now := time.Now()
	if limit != m.limit {
		m.limit, m.changed = limit, now
	}
	if got.Allowed {
		m.admitted = append(m.admitted, slices.Repeat([]time.Time{now}, int(cost))...)
	}
	memory := limit.Period + limit.Period/30 // a strict window moves in steps
	least, most := int64(0), limit.Count
	if now.Sub(m.changed) > memory {
		least = limit.Count - m.admittedSince(now.Add(-memory))
	}
	if limit.StrictWindow {
		windowStart := now.Add(-limit.Period)
		if got.Source == ratelimit.SourceLocal { // a request leaves exactly at the end of its period
			windowStart = windowStart.Add(time.Nanosecond)
		}
		most -= min(m.admittedSince(windowStart), m.admittedSince(m.changed))
	} else if got.Allowed {
		most -= cost
	}
	if got.Remaining < least || got.Remaining > most || got.RetryAfter > memory {
		return fmt.Errorf("%+v, want %d to %d remaining", got.State, least, most)
	}
	if !got.Allowed && got.Remaining >= cost {
		return fmt.Errorf("a cost of %d was denied: %+v", cost, got.State)
	}
	return nil
}

// TestChangingLimits_MatchModel_Long calls several named limits of one identity separately, and changes their counts,
// periods and algorithms at random.
func TestChangingLimits_MatchModel_Long(t *testing.T) {
	redistest.Slow(t)
	type step struct {
		pause time.Duration
		limit ratelimit.Limit
		cost  int64
	}
	periods := []time.Duration{time.Second, 3 * time.Second, time.Minute, time.Hour}
	pauses := []time.Duration{time.Millisecond, 300 * time.Millisecond, 1200 * time.Millisecond, 4 * time.Second, 70 * time.Second}
	rapid.Check(t, func(rt *rapid.T) {
		var steps []step
		current := map[string]ratelimit.Limit{}
		for range rapid.IntRange(1, 40).Draw(rt, "steps") {
			name := rapid.SampledFrom([]string{"export", "search"}).Draw(rt, "name")
			if current[name].Count == 0 || rapid.IntRange(0, 4).Draw(rt, "change") == 0 {
				algorithm := rapid.SampledFrom(slices.Sorted(maps.Keys(algorithms))).Draw(rt, "algorithm")
				limit := ratelimit.Per(rapid.Int64Range(1, 8).Draw(rt, "count"), rapid.SampledFrom(periods).Draw(rt, "period"))
				current[name] = algorithms[algorithm](limit.Named(name))
			}
			limit := current[name]
			steps = append(steps, step{rapid.SampledFrom(pauses).Draw(rt, "pause"), limit, rapid.Int64Range(1, limit.Count).Draw(rt, "cost")})
		}
		var wrong error // rapid must not be called from inside the bubble
		inMemory := rapid.Bool().Draw(rt, "in memory")
		synctest.Test(t, func(t *testing.T) {
			l := newLimiter(t, dialFake(t), ratelimit.Options{Namespace: "changing"})
			if inMemory {
				l = newLocal(t, ratelimit.Options{})
			}
			models := map[string]*planModel{"export": {}, "search": {}}
			for i, s := range steps {
				time.Sleep(s.pause)
				got, err := l.AllowN(t.Context(), "id", s.cost, s.limit)
				if err = errors.Join(err, got.Err, models[s.limit.Name].check(s.limit, s.cost, got)); err != nil {
					wrong = fmt.Errorf("step %d: %w", i, err)
					return
				}
			}
		})
		if wrong != nil {
			rt.Fatal(wrong)
		}
	})
}
