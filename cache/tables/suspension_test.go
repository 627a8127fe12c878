package tables_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
)

// joined is a function that has not declared the table of its result.
type joined struct {
	set     *tables.Set
	version atomic.Int64
	get     func(context.Context) (int64, error)
}

func (w *world) forgetJoin(config cache.Config, options ...tables.Option) *joined {
	j := &joined{set: w.newSet(config)}
	j.get = tables.Wrap(j.set, "joined", func(context.Context) (int64, error) {
		w.queries.Add(1)
		return j.version.Load(), nil
	}, append(options, tables.Table("users"))...)
	return j
}

// readFor reads once a second, and returns the number of stale results. With writes, each read follows one.
func (j *joined) readFor(d time.Duration, writes bool) (stale int) {
	for began := time.Now(); time.Since(began) < d; time.Sleep(time.Second) {
		if writes {
			j.version.Add(1)
		}
		if got, _ := j.get(inRegion("east")); got != j.version.Load() {
			stale++
		}
	}
	return stale
}

// Audits began after 100 hits, and never for a function with a CacheKey.
func TestAudit_ReportsWithinAMinuteAtOneReadASecond_Long(t *testing.T) {
	byRegion := tables.CacheKey(func(ctx context.Context) (any, bool) { return ctx.Value(regionKey{}), true })
	for name, option := range map[string]tables.Option{"plain": tables.TTL(time.Hour), "CacheKey": byRegion} {
		for _, after := range []time.Duration{1, 17, 35, 66, 115, 116, 117, 165} {
			t.Run(fmt.Sprint(name, " after ", int(after)), func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					j := w.forgetJoin(cache.Config{}, option)
					w.start(j.set)
					j.readFor(after*time.Second, false)
					j.version.Add(1)
					j.readFor(time.Minute, false)
					if got := findings(j.set); !strings.Contains(got, "differs from the database") {
						t.Errorf("got %s", got)
					}
				})
			})
		}
	}
}

func TestAudit_MakesTheSameQueriesInEveryRun(t *testing.T) {
	var runs [2][]int64
	for i := range runs {
		inWorld(t, func(t *testing.T, w *world) {
			j := w.forgetJoin(cache.Config{})
			w.start(j.set)
			steadily(20*time.Second, func() {
				for range 30 {
					_, _ = j.get(t.Context())
				}
				runs[i] = append(runs[i], w.queries.Load())
			})
		})
	}
	if !slices.Equal(runs[0], runs[1]) || slices.Max(runs[0]) < 5 {
		t.Errorf("got %v", runs)
	}
}

func TestAudit_StopsCachingAWrongFunctionForLongerEachTime_Long(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		j := w.forgetJoin(cache.Config{})
		w.start(j.set)
		for _, suspension := range []time.Duration{10 * time.Minute, 20 * time.Minute} {
			for waited := 0; !strings.Contains(findings(j.set), `"joined" is not cached until`); waited++ {
				if waited == 90 {
					t.Fatalf("got %s", findings(j.set))
				}
				j.readFor(time.Second, true)
			}
			if stale := j.readFor(suspension-5*time.Second, true); stale != 0 || !strings.Contains(findings(j.set), "is not cached until") {
				t.Errorf("%d stale results within %v, with the findings %s", stale, suspension, findings(j.set))
			}
			if stale := j.readFor(10*time.Second, true); stale == 0 {
				t.Errorf("the function is not cached after %v", suspension)
			}
		}
	})
}

func TestAudit_StopsCachingOnlyIfTheDeclarationsMustBeWrong(t *testing.T) {
	for name, test := range map[string]struct {
		option         tables.Option
		feed, suspends bool
	}{
		"a feed":                            {tables.TTL(time.Hour), true, true},
		"Shared":                            {tables.Shared(), true, true},
		"no feed":                           {tables.TTL(time.Hour), false, false},
		"an ignored column without a field": {anyUser.Ignore("views"), true, false},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				j := w.forgetJoin(cache.Config{}, test.option)
				if test.feed {
					w.start(j.set)
				} else {
					must(t, j.set.Start(t.Context(), nil))
				}
				j.readFor(time.Minute, true)
				suspended := j.readFor(10*time.Second, true) == 0
				if suspended != test.suspends || !strings.Contains(findings(j.set), "differs from the database") {
					t.Errorf("suspended = %t, with the findings %s", suspended, findings(j.set))
				}
			})
		})
	}
}

func TestAudit_AFunctionThatIsNotCachedStaysWithinMaxLoads(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{MaxLoads: 2})
		var running, most atomic.Int64
		get := tables.Wrap(set, "get", func() (int64, error) {
			defer running.Add(-1)
			if n := running.Add(1); n > 2 {
				most.Store(n)
			}
			time.Sleep(time.Millisecond)
			return w.queries.Add(1), nil
		}, anyUser)
		w.start(set)
		steadily(time.Minute, func() { _, _ = get() })
		n := w.counting(func() {
			var readers sync.WaitGroup
			defer readers.Wait()
			for range 8 {
				readers.Go(func() { _, _ = get() })
			}
		})
		if n != 8 || most.Load() != 0 {
			t.Errorf("%d queries, of which %d were concurrent", n, most.Load())
		}
	})
}

func TestAudit_FailuresNeverStopTheCaching(t *testing.T) {
	for name, test := range map[string]struct {
		fails    func(query int64) bool
		reported bool
	}{
		"one":     {func(query int64) bool { return query == 2 }, false},
		"several": {func(query int64) bool { return query%20 > 1 }, true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				set := w.newSet(cache.Config{})
				get := tables.Wrap(set, "get", func() (int, error) {
					if test.fails(w.queries.Add(1)) {
						return 0, errors.New("too many connections")
					}
					return 1, nil
				}, anyUser)
				w.start(set)
				steadily(90*time.Second, func() { _, _ = get() })
				got := findings(set)
				if strings.Contains(got, "is not cached") || (got != "[]") != test.reported || set.Client().Caches()[0].Stats().AuditMismatches != 0 {
					t.Errorf("got %s", got)
				}
			})
		})
	}
}

// expectMismatches checks that audits report a function whose result differs in each query, and whether they stop its caching.
func expectMismatches[V any](t *testing.T, result func(query int64) V, declared tables.Option, suspends bool) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func() (V, error) { return result(w.queries.Add(1)), nil }, declared)
		w.start(set)
		steadily(45*time.Second, func() { _, _ = get() })
		mismatches := set.Client().Caches()[0].Stats().AuditMismatches
		if got := findings(set); strings.Contains(got, "is not cached until") != suspends || mismatches < 2 {
			t.Errorf("%d mismatches, with the findings %s", mismatches, got)
		}
	})
}

func TestAudit_AnIgnoredColumnNeverStopsTheCaching(t *testing.T) {
	type row struct {
		ID, SeenAt, AuthorSeenAt, Joined int64
		Online                           []string
		Team                             sql.NullString
		Next                             *row
	}
	for name, test := range map[string]struct {
		rows     func(query int64) []row
		suspends bool
	}{
		"it sorts the rows":        {func(n int64) []row { return []row{{ID: n, SeenAt: n}} }, false},
		"it selects the rows":      {func(n int64) []row { return make([]row, n) }, false},
		"it selects inner rows":    {func(n int64) []row { return []row{{Online: make([]string, n)}} }, false},
		"it decides an outer join": {func(n int64) []row { return []row{{Next: []*row{nil, {}}[n%2]}} }, false},
		"the same with NULL":       {func(n int64) []row { return []row{{Team: sql.NullString{Valid: n%2 == 0}}} }, false},
		"a self-join":              {func(n int64) []row { return []row{{AuthorSeenAt: n}} }, false},
		"a forgotten join":         {func(n int64) []row { return []row{{Joined: n}} }, true},
	} {
		t.Run(name, func(t *testing.T) {
			expectMismatches(t, test.rows, anyUser.Ignore("seen_at"), test.suspends)
		})
	}
}

func TestAudit_AnIgnoredColumnExcusesOnlyWholeWords(t *testing.T) {
	type row struct{ Views, Reviews, APIViews int64 }
	expectMismatches(t, func(n int64) row { return row{Reviews: n} }, anyUser.Ignore("views"), true)
	expectMismatches(t, func(n int64) row { return row{APIViews: n} }, anyUser.Ignore("views"), false)
}

func TestAudit_AnotherOrderInAnAggregateNeverStopsTheCaching(t *testing.T) {
	rotated := func(n int64) string {
		names := strings.Split("ada,eve,bob,joe,kim,lee,max", ",")
		return strings.Join(slices.Concat(names[n%7:], names[:n%7]), ",")
	}
	for name, test := range map[string]struct {
		result   func(query int64) any
		suspends bool
	}{
		"string_agg":     {func(n int64) any { return rotated(n) }, false},
		"json_agg":       {func(n int64) any { return []byte(rotated(n)) }, false},
		"a sum":          {func(n int64) any { return 0.6 + float64(n)*1e-15 }, false},
		"a balance":      {func(n int64) any { return float64(n%3-1) * 1e-9 * float64(n) }, false},
		"another string": {func(n int64) any { return fmt.Sprint("v", n) }, true},
		"another price":  {func(n int64) any { return 1000 + float64(n)/100 }, true},
	} {
		t.Run(name, func(t *testing.T) {
			expectMismatches(t, test.result, anyUser, test.suspends)
		})
	}
}

// Each report shortened the gaps, so a third of the reads were audited.
func TestAudit_ADifferenceThatProvesNothingAddsNoAudits(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		j := w.forgetJoin(cache.Config{}, anyUser.Ignore("views"))
		w.start(j.set)
		j.readFor(2*time.Minute, true)
		if n := w.counting(func() { j.readFor(100*time.Second, true) }); n < 2 || n > 6 { // an audit and a load for each 50 reads
			t.Errorf("%d queries", n)
		}
	})
}
