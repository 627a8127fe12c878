package tables_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/tables"
)

var anyUser = tables.Table("users")

func TestWrap_KeepsEachSignatureAndTellsArgumentsApart(t *testing.T) {
	type params struct {
		A, b  string
		Since sql.NullTime
		Flags [2]bool
	}
	type lookup func(context.Context, params, float64, uint8) (string, error)
	inWorld(t, func(t *testing.T, w *world) {
		query := func(arguments ...any) (string, error) {
			w.queries.Add(1)
			return fmt.Sprintf("%#v", arguments), nil
		}
		set := w.newSet(cache.Config{})
		none := tables.Wrap(set, "none", func() (string, error) { return query() }, anyUser)
		onlyContext := tables.Wrap(set, "context", func(context.Context) (string, error) { return query(0) }, anyUser)
		two := tables.Wrap(set, "two", func(a, b string) (string, error) { return query(a, b) }, anyUser)
		three := tables.Wrap(set, "three", lookup(func(_ context.Context, p params, x float64, n uint8) (string, error) { return query(p, x, n) }), anyUser)
		w.start(set)

		ctx := t.Context()
		at := func(t time.Time) params { return params{Since: sql.NullTime{Time: t}} }
		noon := time.Unix(43200, 0).UTC()
		elsewhere := noon.In(time.FixedZone("east", 3600))
		calls := []func() (string, error){
			none,
			func() (string, error) { return onlyContext(ctx) },
			func() (string, error) { return two("a b", "") },
			func() (string, error) { return two("a", "b") },
			func() (string, error) { return two("", "") },
			func() (string, error) { return two(strings.Repeat("long", 200), "\xff") },
			func() (string, error) { return three(ctx, params{A: "x"}, 1, 1) },
			func() (string, error) { return three(ctx, params{b: "x"}, 1, 1) },
			func() (string, error) { return three(ctx, params{Flags: [2]bool{true}}, 1.5, 1) },
			func() (string, error) { return three(ctx, at(noon), 1, 1) },
			func() (string, error) { return three(ctx, at(elsewhere), 1, 1) },
		}
		for i, call := range calls {
			var first, second string
			loads := w.counting(func() { first, _ = call() })
			reloads := w.counting(func() { second, _ = call() })
			if loads != 1 || reloads != 0 || first != second {
				t.Errorf("call %d: %d and %d queries for %.80s and %.80s", i, loads, reloads, first, second)
			}
		}
	})
}

func TestWrap_EachCallerGetsAnExactPrivateCopy(t *testing.T) {
	type account struct {
		roles   []string
		Created time.Time
		Raw     json.RawMessage
	}
	zone := time.FixedZone("Somewhere", 1234)
	newAccount := func() *account { return &account{roles: []string{"user"}, Created: time.Unix(1, 0).In(zone)} }
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "account", func() (*account, error) {
			w.queries.Add(1)
			return newAccount(), nil
		}, anyUser)
		w.start(set)
		for range 3 {
			got, err := get()
			if err != nil || !reflect.DeepEqual(got, newAccount()) || got.Created.Location() != zone {
				t.Fatalf("got %+v, %v", got, err)
			}
			got.roles[0] = "admin"
			synctest.Wait()
		}
		if n := w.queries.Load(); n != 1 {
			t.Errorf("%d queries", n)
		}
	})
}

func TestWrap_PassesOnWhatIsNotCached(t *testing.T) {
	type outcome struct {
		user *user
		err  error
	}
	for name, options := range map[string][]tables.Option{"local": nil, "shared": {tables.Shared()}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				outcomes := []outcome{{}, {nil, sql.ErrNoRows}, {&user{Name: "partial"}, io.EOF}, {nil, cache.ErrNotFound}, {nil, context.Canceled}, {&user{}, nil}}
				set := w.newSet(cache.Config{})
				get := tables.Wrap(set, "get", func(i int) (*user, error) {
					w.queries.Add(1)
					return outcomes[i].user, outcomes[i].err
				}, append(options, tables.Result("users", "id", idOf))...)
				w.start(set)
				for i, want := range outcomes {
					for range 2 {
						var got outcome
						if n := w.counting(func() { got.user, got.err = get(i) }); n != 1 || got != want {
							t.Errorf("%d queries for %v, want %v", n, got, want)
						}
					}
				}
			})
		})
	}
}

// The row is inserted while a load that has not found it is still running.
func TestWrap_DoesNotShareAnAbsenceWithALaterCaller(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		byName := tables.Wrap(set, "by name", func(name string) (*user, error) {
			defer time.Sleep(time.Second)
			return w.byName(name)
		}, tables.Result("users", "id", idOf))
		w.start(set)
		var early sync.WaitGroup
		defer early.Wait()
		early.Go(func() { _, _ = byName("cy") })
		synctest.Wait()
		w.write(3, &user{ID: 3, Name: "cy"})
		if u, err := byName("cy"); u == nil {
			t.Errorf("got nil, %v", err)
		}
	})
}

func TestWrap_ConcurrentCallersShareOneQuery(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		byName := tables.Wrap(set, "by name", func(name string) (*user, error) {
			time.Sleep(time.Second)
			return w.byName(name)
		}, tables.Result("users", "id", idOf))
		w.start(set)
		var callers sync.WaitGroup
		for range 20 {
			callers.Go(func() {
				u, _ := byName("ada")
				u.SeenAt++ // the race detector finds a shared value
			})
		}
		callers.Wait()
		if n := w.queries.Load(); n != 1 {
			t.Errorf("%d queries", n)
		}
	})
}

// The outer calls held all slots, and their inner calls waited for one until the load timed out.
func TestWrap_NestedCallsNeedNoSecondSlot(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{MaxLoads: 2})
		inner := tables.Wrap(set, "inner", func(n int) (int, error) { return n, nil }, anyUser)
		outer := tables.Wrap(set, "outer", func(n int) (int, error) {
			time.Sleep(time.Millisecond)
			return inner(n)
		}, anyUser)
		w.start(set)
		began := time.Now()
		var callers sync.WaitGroup
		for n := range 4 {
			callers.Go(func() {
				if got, err := outer(n); got != n || err != nil {
					t.Errorf("got %d, %v", got, err)
				}
			})
		}
		callers.Wait()
		if took := time.Since(began); took != 2*time.Millisecond {
			t.Errorf("took %v", took)
		}
	})
}

func TestWrap_KeepsPanicsDeadlinesAndSlowQueries(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		panics := tables.Wrap(set, "panics", func() (int, error) { panic(io.EOF) }, anyUser)
		slow := tables.Wrap(set, "slow", func(ctx context.Context, takes time.Duration) (int, error) {
			select {
			case <-time.After(takes):
				return 1, nil
			case <-ctx.Done():
				return 0, ctx.Err()
			}
		}, anyUser)
		w.start(set)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := slow(ctx, time.Hour); err != context.DeadlineExceeded {
			t.Errorf("past the deadline: %v", err)
		}
		if n, err := slow(t.Context(), 61*time.Second); n != 1 {
			t.Errorf("a slow query: %v", err)
		}
		defer func() {
			if got := recover(); got != io.EOF {
				t.Errorf("recovered %v", got)
			}
		}()
		_, _ = panics()
	})
}

func TestWrap_LimitsMemoryByTheSizeOfTheEntries(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{LocalBytes: 4 << 20})
		const size = 100_000
		list := tables.Wrap(set, "list", func(int) ([]byte, error) { return make([]byte, size), nil }, anyUser)
		search := tables.Wrap(set, "search", func(string) (int, error) { return 1, nil }, anyUser)
		joined := tables.Wrap(set, "joined", func() (int, error) { return 400, nil }, tables.Result("users", "id", sequence))
		w.start(set)
		_, _ = list(0)
		_, _ = search(strings.Repeat("x", 32<<10))
		_, _ = joined()
		synctest.Wait()
		least := map[string]int64{"list": size, "search": 0, "joined": 400 * 8}
		for _, c := range set.Client().Caches() {
			if got := c.Stats().LocalBytes; got < least[c.Name()] || got > least[c.Name()]*5/4 {
				t.Errorf("the entry of %s counts as %d bytes", c.Name(), got)
			}
		}
	})
}

func TestWrap_ReadsTheDatabaseInTransactionsAndOutsideItsLifetime(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		in := w.declare(cache.Config{})
		if w.caches(in) || !strings.Contains(findings(in.Set), "has not been started") {
			t.Errorf("before Start: %s", findings(in.Set))
		}
		w.start(in.Set)
		if !w.caches(in) || findings(in.Set) != "[]" {
			t.Errorf("after Start: %s", findings(in.Set))
		}
		if n := w.counting(func() { _, _ = in.byID(cache.Bypass(t.Context()), 1) }); n != 1 {
			t.Errorf("%d queries under Bypass", n)
		}
		must(t, in.Close())
		if w.caches(in) || in.name() != "ada" {
			t.Errorf("after Close: %s", in.name())
		}
	})
}

func TestWrap_ReportsAResultThatCannotBeCached(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		holdsError := tables.Wrap(set, "holds an error", func() (any, error) { return []any{io.EOF}, nil }, anyUser)
		broken := tables.Wrap(set, "broken", w.byName, tables.Result("users", "id", func(*user) int64 { panic("secret") }))
		w.start(set)
		for range 2 {
			if got, _ := holdsError(); got.([]any)[0] != io.EOF {
				t.Errorf("got %v", got)
			}
			if n := w.counting(func() { _, _ = broken("ada") }); n != 1 {
				t.Errorf("%d queries", n)
			}
		}
		got := findings(set)
		if !strings.Contains(got, "it cannot be copied") || !strings.Contains(got, "has panicked") || strings.Contains(got, "secret") {
			t.Error(got)
		}
	})
}

func TestStart_ReturnsTheErrorsOfWrap(t *testing.T) {
	type nest []nest
	w := new(world)
	id := tables.Key("users", "id")
	for want, wrap := range map[string]func(*tables.Set){
		"nil or not a function":        func(s *tables.Set) { tables.Wrap(s, "f", 1, id) },
		"is nil or not":                func(s *tables.Set) { tables.Wrap[func() (int, error)](s, "f", nil, id) },
		"a value and an error":         func(s *tables.Set) { tables.Wrap(s, "f", func(int) bool { return true }, id) },
		"at least a value":             func(s *tables.Set) { tables.Wrap(s, "f", func(*user) error { return nil }, anyUser) },
		"its key with tables.CacheKey": func(s *tables.Set) { tables.Wrap(s, "f", func(*sql.DB) (n int, err error) { return }, anyUser) },
		"may hold a database handle":   func(s *tables.Set) { tables.Wrap(s, "f", func(io.Reader) (n int, err error) { return }, anyUser) },
		"[] is a function":             func(s *tables.Set) { tables.Wrap(s, "f", func(...func()) (n int, err error) { return }, anyUser) },
		"its key cannot be compared": func(s *tables.Set) {
			tables.Wrap(s, "f", w.byID, id, tables.CacheKey(func(context.Context) (*sql.Tx, bool) { return nil, true }))
		},
		"one of the arguments [int64]": func(s *tables.Set) {
			tables.Wrap(s, "f", w.byID, id, tables.CacheKey(func(*user) (int64, bool) { return 0, true }))
		},
		"combine them":                          func(s *tables.Set) { tables.Wrap(s, "f", w.byIDWith, id, outsideTransactions, outsideTransactions) },
		"int64 is invalid: its function is nil": func(s *tables.Set) { tables.Wrap(s, "f", w.byID, id, tables.CacheKey[int64, int](nil)) },
		"the Copy for *":                        func(s *tables.Set) { tables.Wrap(s, "f", w.byID, id, tables.Copy[*user](nil)) },
		"the Copy for []":                       func(s *tables.Set) { tables.Wrap(s, "f", w.byID, id, tables.Copy(slices.Clone[[]int])) },
		"tables.Copy(proto.Clone)":              func(s *tables.Set) { tables.Wrap(s, "f", func() (n int, c *cart, err error) { return }, anyUser) },
		".Ctx is a context": func(s *tables.Set) {
			tables.Wrap(s, "f", func(struct{ Ctx context.Context }) (n int, err error) { return }, anyUser)
		},
		"its key has the type tables_test.nest": func(s *tables.Set) { tables.Wrap(s, "f", func(nest) (n int, err error) { return }, id) },
		"a slice of keys": func(s *tables.Set) {
			tables.Wrap(s, "f", func([]*user) (n int, err error) { return }, tables.Field("users", "id", idOf))
		},
		"a list also needs": func(s *tables.Set) {
			tables.Wrap(s, "f", func() (n int, users []*user, err error) { return }, tables.Each("users", "id", idOf))
		},
		"several of the results": func(s *tables.Set) {
			tables.Wrap(s, "f", func() (a, b *user, err error) { return }, tables.Result("users", "id", idOf))
		},
		"not an element": func(s *tables.Set) {
			tables.Wrap(s, "f", func() (ids []int, n int, err error) { return }, anyUser, tables.Each("users", "id", idOf))
		},
		"cannot be copied":        func(s *tables.Set) { tables.Wrap(s, "f", func() (r *sql.Rows, err error) { return }, anyUser) },
		"without a dependency":    func(s *tables.Set) { tables.Wrap(s, "f", w.byID) },
		"an option is nil":        func(s *tables.Set) { tables.Wrap(s, "f", w.byID, id, nil) },
		"an empty name":           func(s *tables.Set) { tables.Wrap(s, "f", w.byID, tables.Dependency{}) },
		"both Columns and Ignore": func(s *tables.Set) { tables.Wrap(s, "f", w.byID, id.Columns("a").Ignore("b")) },
		"as in Arg(1)":            func(s *tables.Set) { tables.Wrap(s, "f", func(_, _ int) (n int, err error) { return }, id) },
		"positions start at 1":    func(s *tables.Set) { tables.Wrap(s, "f", w.byID, id.Arg(0)) },
		"only to Key and Field":   func(s *tables.Set) { tables.Wrap(s, "f", w.byID, anyUser.Arg(1)) },
		"the type time.Time":      func(s *tables.Set) { tables.Wrap(s, "f", func(time.Time) (n int, err error) { return }, id) },
		"its function is nil":     func(s *tables.Set) { tables.Wrap(s, "f", w.byID, tables.Result[*user, int64]("users", "id", nil)) },
		"use Each":                func(s *tables.Set) { tables.Wrap(s, "f", w.ofTeam, tables.Result("users", "id", idOf)) },
		"Each needs a slice":      func(s *tables.Set) { tables.Wrap(s, "f", w.byID, tables.Each("users", "id", idOf)) },
		"the rows that are added": func(s *tables.Set) { tables.Wrap(s, "f", w.ofTeam, tables.Each("users", "id", idOf)) },
		"Policy.TTL":              func(s *tables.Set) { tables.Wrap(s, "f", w.byID, id, tables.TTL(0)) },
		"Policy.AuditRate":        func(s *tables.Set) { tables.Wrap(s, "f", w.byID, id, tables.AuditRate(2)) },
		"JSON cannot store": func(s *tables.Set) {
			tables.Wrap(s, "f", func() (c complex128, err error) { return }, anyUser, tables.Shared())
		},
		"another cache of this clie": func(s *tables.Set) { tables.Wrap(s, "f", tables.Wrap(s, "f", w.byID, id), id) },
	} {
		set, err := tables.Open("", cache.Config{})
		must(t, err)
		wrap(set)
		err = set.Start(t.Context(), nil)
		if _, ok := errors.AsType[*cache.ConfigError](err); !ok || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), `wrap "f"`) {
			t.Errorf("got %v, want %q", err, want)
		}
		must(t, set.Close())
	}
}

// failures records the errors of Verify.
type failures struct {
	testing.TB
	text string
}

func (f *failures) Errorf(format string, args ...any) { f.text += fmt.Sprintf(format+"\n", args...) }

func TestVerify_FindsAWrongDeclarationButNotAnIgnoredColumn(t *testing.T) {
	for name, options := range map[string][]tables.Option{"local": nil, "shared": {tables.Shared()}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				in := w.declare(cache.Config{}, options...)
				narrow := tables.Wrap(in.Set, "narrow", w.byID, append(options, tables.Key("users", "id").Columns("team_id"))...)
				unrelated := tables.Wrap(in.Set, "unrelated", w.byID, append(options, tables.Table("teams"))...)
				w.start(in.Set)
				_, _ = in.byID(t.Context(), 1)
				_, _ = in.ofTeam(7)
				w.write(1, &user{ID: 1, Team: 7, Name: "ada", SeenAt: 1})
				if n := cachetest.Verify(t, in.Client()); n != 2 {
					t.Errorf("compared %d keys", n)
				}

				_, _ = narrow(t.Context(), 1)
				_, _ = unrelated(t.Context(), 2)
				w.write(1, &user{ID: 1, Team: 7, Name: "eve", SeenAt: 1})
				w.write(2, nil)
				f := &failures{TB: t}
				cachetest.Verify(f, in.Client())
				want := `cachetest: cache "narrow" is stale for the key "(1)": the row was changed in .Value.Name
cachetest: cache "unrelated" is stale for the key "(2)": the row was deleted
`
				if f.text != want {
					t.Errorf("got\n%swant\n%s", f.text, want)
				}
			})
		})
	}
}

func BenchmarkWrap_Hit(b *testing.B) {
	client, err := cache.OpenLocal(cache.Config{})
	if err != nil {
		b.Fatal(err)
	}
	defer client.Close()
	set, _ := tables.New(client)
	defer set.Close()
	list := tables.Wrap(set, "list", func(n int) (users []*user, _ error) {
		for range n {
			users = append(users, &user{Name: "ada"})
		}
		return users, nil
	}, anyUser)
	if err := set.Start(b.Context(), nil); err != nil {
		b.Fatal(err)
	}
	for _, n := range []int{1, 100} {
		b.Run(fmt.Sprint(n, " rows"), func(b *testing.B) {
			_ = set.Read(b.Context(), succeeding(func(context.Context) {
				for b.Loop() {
					_, _ = list(n)
				}
			}))
		})
	}
}
