package tables_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// steadily calls f ten times a second.
func steadily(d time.Duration, f func()) {
	for began := time.Now(); time.Since(began) < d; time.Sleep(100 * time.Millisecond) {
		f()
	}
}

type member struct {
	ID, Team       int64
	Name, TeamName string
}

func TestAudit_ReportsEachWrongDeclarationWithinAMinute(t *testing.T) {
	byID := tables.Key("users", "id").Arg(1)
	for name, test := range map[string]struct {
		options []tables.Option
		field   string
	}{
		"forgotten join":   {[]tables.Option{byID}, ".TeamName"},
		"shared":           {[]tables.Option{byID, tables.Shared()}, ".TeamName"},
		"wrong Arg":        {[]tables.Option{tables.Key("users", "id").Arg(2), tables.Table("teams")}, ".Name"},
		"wrong column":     {[]tables.Option{tables.Key("users", "team_id").Arg(1), tables.Table("teams")}, ".Name"},
		"outdated Columns": {[]tables.Option{byID.Columns("team_id"), tables.Table("teams")}, ".Name"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				var log redistest.Log
				var teamName atomic.Pointer[string]
				teamName.Store(new("red"))
				set := w.newSet(cache.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
				get := tables.Wrap(set, "member", func(ctx context.Context, id, _ int64) (member, error) {
					u, err := w.byID(ctx, id)
					return member{u.ID, u.Team, u.Name, *teamName.Load()}, err
				}, test.options...)
				w.start(set)
				read := func() { _, _ = get(t.Context(), 1, 99) }
				w.counting(read)

				if test.field == ".Name" {
					w.rename("secret")
				} else {
					teamName.Store(new("secret"))
					w.log.Commit("teams", nil, fakelog.Row{"id": "7"})
				}
				steadily(time.Minute, read)
				want := `has returned a cached result that differs from the database in ` + test.field + ":"
				for _, text := range []string{findings(set), log.String()} {
					if strings.Count(text, want) != 1 || !strings.Contains(text, "member") || strings.Contains(text, "secret") {
						t.Errorf("got %s", text)
					}
				}
				if got, _ := get(t.Context(), 1, 99); !strings.Contains(fmt.Sprint(got), "secret") {
					t.Errorf("the result is still %v", got)
				}
			})
		})
	}
}

var errNoSuchUser = errors.New("no such user")

func TestAudit_ReportsARowThatIsGoneWhateverItsError(t *testing.T) {
	for name, test := range map[string]struct {
		missing error
		ids     int64
		want    string
	}{
		"nil":                      {nil, 1, "now finds no row"},
		"own error among others":   {errNoSuchUser, 2, "keeps failing"},
		"own error for every read": {errNoSuchUser, 1, "keeps failing"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				set := w.newSet(cache.Config{})
				get := tables.Wrap(set, "get", func(id int64) (*user, error) {
					if u, err := w.byID(t.Context(), id); err == nil {
						return u, nil
					}
					return nil, test.missing
				}, tables.Table("none"), tables.AuditRate(0.3))
				w.start(set)
				read := func() {
					for id := range test.ids {
						_, _ = get(id + 1)
					}
				}
				w.counting(read)
				w.write(1, nil)
				steadily(time.Minute, read)
				if got := findings(set); !strings.Contains(got, test.want) {
					t.Errorf("got %s", got)
				}
			})
		})
	}
}

func TestAudit_RaisesNoAlarmForCorrectDeclarations(t *testing.T) {
	redistest.Slow(t)
	type row struct {
		Name      string
		SeenAt    int
		LastVisit int `db:"seen_at"`
		Visited   int `gorm:"not null;column:seen_at"`
		Columns   map[string]any
		Parent    *[]row
	}
	var outage atomic.Bool
	for name, everySecond := range map[string]func(w *world, second int){
		"writes":          func(w *world, second int) { w.rename(fmt.Sprint(second / 15)) },
		"ignored columns": func(w *world, second int) { w.write(1, &user{ID: 1, Team: 7, Name: "ada", SeenAt: second}) },
		"a lagging feed": func(w *world, second int) {
			w.log.Freeze(second > 20 && second < 70)
			w.rename(fmt.Sprint(min(second, 21)))
		},
		"a database outage": func(_ *world, second int) { outage.Store(second > 20 && second < 27) },
	} {
		for kind, option := range map[string]tables.Option{"default": tables.TTL(time.Hour), "AllowStale": tables.AllowStale()} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					set := w.newSet(cache.Config{})
					list := tables.Wrap(set, "unordered", func() (rows []row, _ error) {
						if outage.Load() {
							return nil, errors.New("no connection")
						}
						for _, u := range w.where(func(*user) bool { return true }) {
							rows = append(rows, row{Name: u.Name, SeenAt: u.SeenAt, LastVisit: u.SeenAt, Visited: u.SeenAt, Columns: map[string]any{"seen_at": u.SeenAt}})
						}
						if w.queries.Load() > 1 {
							slices.Reverse(rows)
						}
						return rows, nil
					}, anyUser.Ignore("seen_at"), option)
					w.start(set)
					for second := range 90 {
						everySecond(w, second)
						steadily(time.Second, func() { _, _ = list() })
					}
					if audits := set.Client().Caches()[0].Stats().AuditLoads; audits < 3 || findings(set) != "[]" {
						t.Errorf("%d audits, with the findings %s", audits, findings(set))
					}
				})
			})
		}
	}
}

// The feed reports no lag until it notices that it hangs.
func TestAudit_WaitsForTheFeedBeforeItReports(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.log.HidesLag = true
		in := w.outdated()
		steadily(time.Minute, func() { in.name() })
		if stats := in.Client().Caches()[0].Stats(); stats.AuditLoads == 0 || strings.Contains(findings(in.Set), "differs") {
			t.Errorf("%d audits, with the findings %s", stats.AuditLoads, findings(in.Set))
		}
	})
}

func TestAudit_IsRareAndSparesShortTests(t *testing.T) {
	for name, test := range map[string]struct {
		option      tables.Option
		query       time.Duration
		burst       int // calls in each tenth of a second
		lasting     time.Duration
		least, most int64
	}{
		"a short test":  {tables.TTL(time.Hour), 0, 100, 9 * time.Second, 0, 0},
		"many hits":     {tables.TTL(time.Hour), 0, 100, 40 * time.Second, 18, 20},
		"a higher rate": {tables.AuditRate(1), 0, 1, 55 * time.Second, 28, 30},
		"a slow query":  {tables.TTL(time.Hour), time.Second, 100, 45 * time.Second, 2, 2},
		"off":           {tables.AuditRate(cache.Off), 0, 100, 20 * time.Second, 0, 0},
		"zero":          {tables.AuditRate(0), 0, 100, 20 * time.Second, 0, 0},
		"a short TTL":   {tables.TTL(5 * time.Second), 0, 100, 20 * time.Second, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				set := w.newSet(cache.Config{})
				get := tables.Wrap(set, "get", func() (int, error) {
					time.Sleep(test.query)
					return 1, nil
				}, anyUser, test.option)
				w.start(set)
				steadily(test.lasting, func() {
					for range test.burst {
						_, _ = get()
					}
				})
				if n := int64(set.Client().Caches()[0].Stats().AuditLoads); n < test.least || n > test.most {
					t.Errorf("%d audits", n)
				}
			})
		})
	}
}

// differs reports whether cachetest.Verify, which compares like an audit, finds the change of a value that ignores a column.
func differs[V any](t *testing.T, column string, before, after V) (found bool) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		value := before
		get := tables.Wrap(set, "get", func() (V, error) { return value, nil }, anyUser.Ignore(column))
		w.start(set)
		w.counting(func() { _, _ = get() })
		value = after
		f := &failures{TB: t}
		cachetest.Verify(f, set.Client())
		found = f.text != ""
	})
	return found
}

func TestIgnore_CoversAFieldThatResemblesTheColumnUnlessOneMatchesIt(t *testing.T) {
	type renamed struct{ LastSeen, AuthorSeenAt, Unseen int }
	type both struct{ SeenAt, LastSeen int }
	type valued struct{ Name, Value string }
	if differs(t, "seen_at", renamed{}, renamed{LastSeen: 1, AuthorSeenAt: 1}) {
		t.Error("a renamed column differs")
	}
	if !differs(t, "seen_at", renamed{}, renamed{Unseen: 1}) || !differs(t, "seen_at", both{}, both{LastSeen: 1}) || !differs(t, "value", valued{}, valued{Name: "x"}) {
		t.Error("another field is ignored")
	}
}

// The comparison returns a limited number of paths, which the ignored ones used up.
func TestIgnore_DoesNotHideAChangeBehindManyIgnoredFields(t *testing.T) {
	type person struct{ SeenAt int }
	type group struct{ A, B, C, D, E, F person }
	type page struct {
		A, B, C, D, E, F group
		Title            string
	}
	p := person{1}
	g := group{p, p, p, p, p, p}
	if differs(t, "seen_at", page{}, page{g, g, g, g, g, g, ""}) {
		t.Error("the ignored fields differ")
	}
	if !differs(t, "seen_at", page{}, page{g, g, g, g, g, g, "new"}) {
		t.Error("the title is ignored")
	}
}

func TestIgnore_CoversUnexportedFieldsAndTheKeysOfMaps(t *testing.T) {
	type private struct{ id, seenAt int }
	type row = map[string]int
	if differs(t, "seen_at", private{}, private{seenAt: 1}) || differs(t, "seen_at", row{"id": 1}, row{"id": 1, "seen_at": 1}) {
		t.Error("an ignored column differs")
	}
	if !differs(t, "seen_at", private{}, private{id: 1}) || !differs(t, "seen_at", row{"seen_at": 1}, row{"id": 1}) {
		t.Error("another column is ignored")
	}
}

func TestIgnore_NeedsATagOnAFieldWithAnUnrelatedName(t *testing.T) {
	type untagged struct{ Visited int }
	type tagged struct {
		Visited int `db:"seen_at"`
		Idle    int `nearside:"transient"`
	}
	if !differs(t, "seen_at", untagged{}, untagged{1}) || differs(t, "seen_at", tagged{}, tagged{1, 1}) {
		t.Error("the tags have no effect")
	}
}

func TestAudit_ReportsNullThatHasBecomeZeroWithinAMinute(t *testing.T) {
	for name, test := range map[string]struct {
		hangs bool
		mode  cache.Mode
		pause time.Duration
	}{
		"after a query that hangs": {true, cache.ModeOn, 0},
		"in shadow mode":           {false, cache.ModeShadow, 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				set := w.newSet(cache.Config{})
				var changed atomic.Bool
				get := tables.Wrap(set, "get", func(ctx context.Context) (map[string]any, error) {
					if w.queries.Add(1) == 2 && test.hangs {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					if changed.Load() {
						return map[string]any{"quota": 0}, nil
					}
					return map[string]any{"quota": nil}, nil
				}, anyUser)
				w.start(set)
				must(t, set.Client().Caches()[0].SetMode(test.mode))
				read := func() {
					ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
					defer cancel()
					_, _ = get(ctx)
					time.Sleep(test.pause)
				}
				steadily(80*time.Second, read)
				changed.Store(true)
				steadily(time.Minute, read)
				if got := findings(set); !strings.Contains(got, "differs from the database in its elements") {
					t.Errorf("got %s", got)
				}
			})
		})
	}
}

func TestAudit_ComparesOneHitInFifty(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func() (int64, error) { return min(w.queries.Add(1), 1), nil }, anyUser)
		w.start(set)
		read := func() { _, _ = get() }
		steadily(time.Minute, read)
		before := w.queries.Load()
		steadily(100*time.Second, read)
		audits := w.queries.Load() - before
		if audits < 18 || audits > 22 {
			t.Errorf("%d audits for 1000 hits", audits)
		}
	})
}

type peer struct {
	Name  string
	Other *peer
	Seen  map[string]int
}

func peers(first, second string, seen int) ([]*peer, error) {
	a, b := &peer{Name: first}, &peer{Name: second, Seen: map[string]int{"seen_at": seen}}
	a.Other, b.Other = b, a
	a.Seen = b.Seen
	return []*peer{a, b}, nil
}

func chain(length int, last string) ([]*peer, error) {
	p := &peer{Name: last}
	for range length {
		p = &peer{Other: p}
	}
	return []*peer{p}, nil
}

func twoChains(firstEnd, secondEnd string) ([]*peer, error) {
	first, _ := chain(100, firstEnd)
	second, _ := chain(100, secondEnd)
	first[0].Name = "first"
	return append(first, second...), nil
}

func withCycle(list []*peer, err error) ([]*peer, error) {
	cycle, _ := peers("a", "b", 0)
	return append(list, cycle...), err
}

// A table that only sorts the result may have been forgotten, or the query may have no fixed order.
func TestAudit_ReloadsAndLogsAListInAnotherOrder(t *testing.T) {
	type list = func() ([]*peer, error)
	ab := func() ([]*peer, error) { return peers("a", "b", 0) }
	for name, test := range map[string]struct {
		before, after  list
		logs, findings int
	}{
		"another order": {
			func() ([]*peer, error) { return []*peer{{Name: "a"}, {Name: "b"}}, nil },
			func() ([]*peer, error) { return []*peer{{Name: "b"}, {Name: "a"}}, nil }, 1, 0,
		},
		"elements that point to each other": {ab, func() ([]*peer, error) { return peers("b", "a", 0) }, 1, 0},
		"one of which has changed":          {ab, func() ([]*peer, error) { return peers("c", "a", 0) }, 0, 1},
		"an ignored key of a map":           {ab, func() ([]*peer, error) { return peers("a", "b", 1) }, 0, 0},
		"the end of a long chain": {
			func() ([]*peer, error) { return chain(100, "a") },
			func() ([]*peer, error) { return chain(100, "b") }, 0, 1,
		},
		"the ends of two chains, swapped": {
			func() ([]*peer, error) { return twoChains("a", "b") },
			func() ([]*peer, error) { return twoChains("b", "a") }, 0, 1,
		},
		"the same in a value with a cycle": {
			func() ([]*peer, error) { return withCycle(twoChains("a", "b")) },
			func() ([]*peer, error) { return withCycle(twoChains("b", "a")) }, 1, 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				var log redistest.Log
				set := w.newSet(cache.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
				get := tables.Wrap(set, "get", func() ([]*peer, error) {
					if w.queries.Add(1) == 1 {
						return test.before()
					}
					return test.after()
				}, anyUser.Ignore("seen_at"))
				w.start(set)
				steadily(time.Minute, func() { _, _ = get() })

				found := len(set.Client().Check(t.Context()))
				mismatches := int(set.Client().Caches()[0].Stats().AuditMismatches)
				if log.Count("in another order") != test.logs || log.Count("level=WARN") != test.findings || found != test.findings || mismatches != test.findings {
					t.Errorf("%d mismatches, the findings %s, and the log %s", mismatches, findings(set), &log)
				}
				got, _ := get()
				want, _ := test.after()
				if got[0].Name != want[0].Name {
					t.Errorf("the list still begins with %q", got[0].Name)
				}
				if reported := test.logs+test.findings > 0; reported && !reflect.DeepEqual(got, want) {
					t.Error("the result was not reloaded")
				}
			})
		})
	}
}

// The first sampled hit after each pause was audited, which was always among the first keys.
func TestAudit_ReachesTheLaterKeysOfABurst(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		var version atomic.Int64
		get := tables.Wrap(set, "get", func(id int64) (int64, error) { return min(id/20, version.Load()), nil }, anyUser, tables.AuditRate(1))
		w.start(set)
		for range 100 {
			for id := range int64(100) {
				_, _ = get(id)
			}
			time.Sleep(2 * time.Second)
			version.Store(1)
		}
		if got := findings(set); !strings.Contains(got, "differs from the database") {
			t.Errorf("got %s", got)
		}
	})
}

func TestAudit_InShadowMode(t *testing.T) {
	for name, test := range map[string]struct {
		later   func() ([]int, error)
		finding string
	}{
		"reports a deleted row":          {func() ([]int, error) { return nil, sql.ErrNoRows }, "finds no row"},
		"makes no query for a new order": {func() ([]int, error) { return []int{2, 1}, nil }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				set := w.newSet(cache.Config{})
				get := tables.Wrap(set, "get", func() ([]int, error) {
					if w.queries.Add(1) > 1 {
						return test.later()
					}
					return []int{1, 2}, nil
				}, anyUser)
				w.start(set)
				must(t, set.Client().Caches()[0].SetMode(cache.ModeShadow))
				steadily(time.Minute, func() { _, _ = get() })
				audited := w.queries.Load() > 600 // one for each call
				if got := findings(set); !strings.Contains(got, test.finding) || (got == "[]") != (test.finding == "") || audited {
					t.Errorf("audited = %t, with the findings %s", audited, got)
				}
			})
		})
	}
}
