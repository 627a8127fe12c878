package tables_test

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/tables"
)

func TestWrap_CachesSeveralResults(t *testing.T) {
	for name, options := range map[string][]tables.Option{"local": nil, "shared": {tables.Shared()}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				set := w.newSet(cache.Config{})
				page := tables.Wrap(set, "page", func(team int64) (total int, _ []*user, more bool, next *int, err error) {
					if team == 0 {
						return 1, nil, true, nil, io.EOF
					}
					users, err := w.ofTeam(team)
					return len(users), users, false, nil, err
				}, append(options, tables.Table("teams"), tables.Each("users", "id", idOf))...)
				w.start(set)
				expect := func(name string, queries int64) {
					t.Helper()
					var got string
					n := w.counting(func() {
						total, users, more, next, err := page(7)
						got = fmt.Sprint(total, " ", users[0].Name, " ", more, next, err)
						users[0].Name = "changed"
					})
					if got != "1 "+name+" false <nil> <nil>" || n != queries {
						t.Errorf("got %s with %d queries", got, n)
					}
				}
				expect("ada", 1)
				expect("ada", 0)
				w.commit(set, 1, &user{ID: 1, Team: 7, Name: "eve"})
				expect("eve", 1)
				if total, _, more, _, err := page(0); total != 1 || !more || err != io.EOF {
					t.Errorf("got %d, %t, %v", total, more, err)
				}
			})
		})
	}
}

// The value that is returned for a missing row has the key of another table, but none that its insert would invalidate.
func TestWrap_DoesNotCacheARowThatWasNotFoundUnlessAKeyCoversIt(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		lookUp := func(name string) (*user, bool, error) {
			if u, _ := w.byName(name); u != nil {
				return u, true, nil
			}
			return &user{Team: 7}, false, nil
		}
		set := w.newSet(cache.Config{})
		byResult := []tables.Option{tables.Result("users", "id", idOf), tables.Result("teams", "id", func(u *user) int64 { return u.Team })}
		flagLast := tables.Wrap(set, "flag last", lookUp, byResult...)
		flagFirst := tables.Wrap(set, "flag first", func(name string) (bool, *user, error) {
			u, found, err := lookUp(name)
			return found, u, err
		}, byResult...)
		byKey := tables.Wrap(set, "by key", lookUp, tables.Key("users", "name"))
		w.start(set)
		expect := func(found bool, queries int64) {
			t.Helper()
			var a, b, c bool
			n := w.counting(func() {
				_, a, _ = flagLast("cy")
				b, _, _ = flagFirst("cy")
				_, c, _ = byKey("cy")
			})
			if a != found || b != found || c != found || n != queries {
				t.Errorf("got %t, %t, %t with %d queries", a, b, c, n)
			}
		}
		expect(false, 3)
		expect(false, 2)
		w.commit(set, 3, &user{ID: 3, Team: 7, Name: "cy"})
		expect(true, 3)
		expect(true, 0)
	})
}

// cart has a lock, and a handle that all carts share.
type cart struct {
	mu    sync.Mutex
	items []string
	pool  *pool
}

type pool struct {
	state struct {
		mu    sync.Mutex
		conns map[int][]byte
	}
}

func (p *pool) use() {
	p.state.mu.Lock()
	defer p.state.mu.Unlock()
	p.state.conns = map[int][]byte{0: make([]byte, 10_000)}
}

func (c *cart) clone() *cart {
	c.mu.Lock()
	defer c.mu.Unlock()
	return &cart{items: slices.Clone(c.items), pool: c.pool}
}

// The race detector finds a read of a pool, which another goroutine is using. Each query gets another pool.
func TestCopy_CopiesResultsWithLocksAndLeavesTheirHandlesAlone(t *testing.T) {
	type row struct {
		Cart *cart
		Pool *pool
	}
	inWorld(t, func(t *testing.T, w *world) {
		pools := [2]pool{}
		pools[1].use()
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func() ([]row, error) {
			u, err := w.byID(t.Context(), 1)
			p := &pools[w.queries.Load()%2]
			return []row{{Cart: &cart{items: []string{u.Name}, pool: p}}, {Pool: p}}, err
		}, tables.Table("carts"), tables.Copy((*cart).clone), tables.Copy(func(p *pool) *pool { return p }))
		w.start(set)
		var busy sync.WaitGroup
		defer busy.Wait()
		for i := range pools {
			busy.Go(func() { readSteadily(pools[i].use) })
		}

		for _, queries := range []int64{1, 0, 0} {
			var rows []row
			n := w.counting(func() { rows, _ = get() })
			if c := rows[0].Cart; n != queries || c.items[0] != "ada" || c.pool != &pools[1] || rows[1] != (row{Pool: &pools[1]}) {
				t.Fatalf("got %+v with %d queries", rows, n)
			}
			rows[0].Cart.items[0] = "changed"
		}
		if size := set.Client().Caches()[0].Stats().LocalBytes; size > 2000 {
			t.Errorf("the entry counts as %d bytes", size)
		}
		cachetest.Verify(t, set.Client())
		w.rename("eve")
		readSteadily(func() { _, _ = get() })
		if got := findings(set); !strings.Contains(got, "differs from the database in [].Cart.items[]:") {
			t.Error(got)
		}
	})
}

// The function returns one value as it is, which does not make the others of its type handles.
func TestCopy_CountsWhatItHasCopied(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const items = 10_000
		empty := new(cart)
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func() ([]*cart, error) { return []*cart{empty, {items: make([]string, items)}}, nil }, anyUser,
			tables.Copy(func(c *cart) *cart {
				if c == empty {
					return c
				}
				return c.clone()
			}))
		w.start(set)
		w.counting(func() { _, _ = get() })
		if size := set.Client().Caches()[0].Stats().LocalBytes; size < 16*items {
			t.Errorf("the entry counts as %d bytes", size)
		}
	})
}

func TestCopy_ThatFailsIsReportedAndNotCached(t *testing.T) {
	var cached bool
	for name, clone := range map[string]func(*cart) *cart{
		"nil":   func(*cart) *cart { return nil },
		"panic": func(*cart) *cart { panic("secret") },
		"on a hit": func(c *cart) *cart {
			if cached {
				return nil
			}
			return c.clone()
		},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			set := w.newSet(cache.Config{})
			get := tables.Wrap(set, "get", func() (*cart, error) {
				w.queries.Add(1)
				return &cart{}, nil
			}, anyUser, tables.Copy(clone))
			w.start(set)
			for _, cached = range []bool{false, true} {
				var c *cart
				if n := w.counting(func() { c, _ = get() }); n != 1 || c == nil {
					t.Errorf("%s: got %v with %d queries", name, c, n)
				}
			}
			if got := findings(set); !strings.Contains(got, "or Copy") || strings.Contains(got, "secret") {
				t.Errorf("%s: %s", name, got)
			}
		})
	}
}
