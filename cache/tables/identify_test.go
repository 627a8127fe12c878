package tables_test

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/tables"
)

type tenantKey struct{}

func asTenant(name string) context.Context {
	return context.WithValue(context.Background(), tenantKey{}, name)
}

var byTenant = tables.CacheKey(func(ctx context.Context) (string, bool) { return ctx.Value(tenantKey{}).(string), true })

// dbHandle is a pool, or a transaction with its own view of user 1.
type dbHandle struct {
	closed      atomic.Bool
	uncommitted *user
}

var outsideTransactions = tables.CacheKey(func(h *dbHandle) (struct{}, bool) { return struct{}{}, h.uncommitted == nil })

func (w *world) byIDWith(ctx context.Context, h *dbHandle, id int64) (*user, error) {
	if h.closed.Load() {
		w.t.Error("a closed handle is used")
	}
	if h.uncommitted != nil {
		return h.uncommitted, nil
	}
	return w.byID(ctx, id)
}

// readSteadily reads for long enough to have a wrong result reported.
func readSteadily(read func()) {
	for range 600 {
		read()
		time.Sleep(100 * time.Millisecond)
	}
}

func (w *world) wrapGreeting(set *tables.Set, options ...tables.Option) func(context.Context) (string, error) {
	return tables.Wrap(set, "greeting", func(ctx context.Context) (string, error) {
		w.queries.Add(1)
		tenant, ok := ctx.Value(tenantKey{}).(string)
		if !ok {
			w.t.Error("the function is called without its tenant")
		}
		return "hello " + tenant, nil
	}, append(options, anyUser, byTenant)...)
}

func TestCacheKey_KeepsTenantsApartAlsoInAudits(t *testing.T) {
	for name, options := range map[string][]tables.Option{"local": nil, "shared": {tables.Shared()}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				set := w.newSet(cache.Config{})
				greeting := w.wrapGreeting(set, options...)
				w.start(set)
				readSteadily(func() {
					for _, tenant := range []string{"a", "b", ""} {
						if got, _ := greeting(asTenant(tenant)); got != "hello "+tenant {
							t.Fatalf("the tenant %q got %q", tenant, got)
						}
					}
				})
				if compared := cachetest.Verify(t, set.Client()); compared != 0 || w.misses(set) != 3 || findings(set) != "[]" {
					t.Errorf("%d compared, %d queries, findings %s", compared, w.queries.Load(), findings(set))
				}
			})
		})
	}
}

// The handle of a call is closed once that has returned.
func TestCacheKey_IsNotRepeatedInShadowMode(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", w.byIDWith, tables.Table("teams"), outsideTransactions)
		w.start(set)
		must(t, set.Client().Caches()[0].SetMode(cache.ModeShadow))
		for _, name := range []string{"ada", "eve"} {
			w.rename(name)
			h := new(dbHandle)
			if u, _ := get(t.Context(), h, 1); u.Name != name {
				t.Errorf("got %+v", u)
			}
			h.closed.Store(true)
			if n := w.counting(func() { time.Sleep(time.Minute) }); n != 0 {
				t.Errorf("%d queries in the background", n)
			}
		}
	})
}

func TestCacheKey_KeepsATransactionOutOfTheCache(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", w.byIDWith, tables.Key("users", "id"), outsideTransactions)
		w.start(set)
		name := func(uncommitted *user) string {
			h := &dbHandle{uncommitted: uncommitted}
			defer h.closed.Store(true)
			u, _ := get(t.Context(), h, 1)
			return u.Name
		}
		readSteadily(func() {
			if inside, outside := name(&user{ID: 1, Name: "rolled back"}), name(nil); inside != "rolled back" || outside != "ada" {
				t.Fatalf("got %q inside the transaction, and %q outside", inside, outside)
			}
		})
		if compared := cachetest.Verify(t, set.Client()); compared != 0 || w.misses(set) != 1 {
			t.Errorf("%d compared, %d queries", compared, w.queries.Load())
		}
		w.commit(set, 1, &user{ID: 1, Name: "eve"})
		if got := name(nil); got != "eve" {
			t.Errorf("got %q", got)
		}
	})
}

// The first caller leaves while the load uses its dbHandle, or before the load has a slot.
func TestCacheKey_ALoadNeverUsesTheHandleOfACallerThatHasLeft(t *testing.T) {
	for name, busyFor := range map[string]time.Duration{"running": 0, "queued": 200 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				set := w.newSet(cache.Config{MaxLoads: 1})
				occupy := wrapSlowQuery(set, busyFor)
				get := tables.Wrap(set, "lent", func(ctx context.Context, h *dbHandle, id int64) (*user, error) {
					select {
					case <-time.After(time.Second):
					case <-ctx.Done():
						time.Sleep(time.Millisecond) // a driver cancels its query
					}
					u, _ := w.byIDWith(ctx, h, id)
					return u, ctx.Err()
				}, tables.Key("users", "id"), outsideTransactions)
				w.start(set)

				var callers sync.WaitGroup
				defer callers.Wait()
				callers.Go(func() { _, _ = occupy() })
				synctest.Wait()
				callers.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
					defer cancel()
					h := new(dbHandle)
					began := time.Now()
					if _, err := get(ctx, h, 1); err != context.DeadlineExceeded || time.Since(began) > 11*time.Millisecond {
						t.Errorf("the first caller got %v after %v", err, time.Since(began))
					}
					h.closed.Store(true)
				})
				synctest.Wait()
				if u, err := get(t.Context(), new(dbHandle), 1); err != nil || u.Name != "ada" {
					t.Errorf("the second caller got %+v, %v", u, err)
				}
			})
		})
	}
}

// The user moves to another team, which the key of the model does not show.
func TestCacheKey_OfAModelIncludesItsDeclaredKeys(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		colleagues := tables.Wrap(set, "colleagues", func(u *user) ([]*user, error) { return w.ofTeam(u.Team) },
			tables.Field("users", "team_id", func(u *user) int64 { return u.Team }),
			tables.CacheKey(func(u *user) (int64, bool) { return u.ID, true }))
		w.start(set)
		for _, c := range []struct {
			model   user
			want    string
			queries int64
		}{{user{ID: 5, Team: 7}, "ada", 1}, {user{ID: 5, Team: 7, SeenAt: 1}, "ada", 0}, {user{ID: 5, Team: 8}, "bob", 1}} {
			var got []*user
			if n := w.counting(func() { got, _ = colleagues(&c.model) }); n != c.queries || got[0].Name != c.want {
				t.Errorf("%+v: got %+v with %d queries", c.model, got[0], n)
			}
		}
	})
}

func TestCacheKey_IsAuditedIfItHidesNothing(t *testing.T) {
	for name, option := range map[string]tables.Option{
		"a context without a key": tables.CacheKey(func(ctx context.Context) (struct{}, bool) { return struct{}{}, ctx.Value(tenantKey{}) == nil }),
		"a key of the same type":  tables.CacheKey(func(u *user) (*user, bool) { return &user{ID: u.ID}, true }),
	} {
		inWorld(t, func(t *testing.T, w *world) {
			set := w.newSet(cache.Config{})
			get := tables.Wrap(set, "get", func(ctx context.Context, u *user) (*user, error) { return w.byID(ctx, u.ID) }, tables.Table("teams"), option)
			w.start(set)
			read := func() { _, _ = get(t.Context(), &user{ID: 1, Name: "outdated"}) }
			w.counting(read)
			w.rename("eve")
			readSteadily(read)
			if got := findings(set); !strings.Contains(got, "differs from the database in .Name") {
				t.Errorf("%s: %s", name, got)
			}
		})
	}
}

func TestCacheKey_ThatPanicsLeavesTheCallToTheOriginal(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", w.byID, anyUser, byTenant)
		w.start(set)
		for range 2 {
			if n := w.counting(func() { _, _ = get(t.Context(), 1) }); n != 1 {
				t.Errorf("%d queries", n)
			}
		}
		if got := findings(set); !strings.Contains(got, "CacheKey or Field, or a method of a key, has panicked") {
			t.Error(got)
		}
	})
}

func TestCacheKey_OfAnInnerFunctionAppliesToTheOuterOne(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		greeting := w.wrapGreeting(set)
		with := tables.Wrap(set, "with", greeting, anyUser, byTenant)
		without := tables.Wrap(set, "without", greeting, anyUser)
		get := tables.Wrap(set, "get", w.byIDWith, anyUser, outsideTransactions)
		h := &dbHandle{uncommitted: &user{ID: 1, Name: "rolled back"}}
		outer := tables.Wrap(set, "outer", func() (*user, error) { return get(t.Context(), h, 1) }, anyUser)
		w.start(set)

		for _, c := range []struct {
			tenant  string
			queries int64
		}{{"a", 2}, {"b", 2}, {"a", 1}} {
			var first, second string
			n := w.counting(func() {
				first, _ = with(asTenant(c.tenant))
				second, _ = without(asTenant(c.tenant))
			})
			if want := "hello " + c.tenant; first != want || second != want || n != c.queries {
				t.Errorf("the tenant %s got %q and %q with %d queries", c.tenant, first, second, n)
			}
		}
		if got := findings(set); !strings.Contains(got, `"without" is not cached, because it calls the function "greeting"`) {
			t.Error(got)
		}

		w.counting(func() { _, _ = outer() })
		h.uncommitted = nil
		if u, _ := outer(); u.Name != "ada" {
			t.Errorf("got %+v after the rollback", u)
		}
	})
}

// The keys have the same value, but tell other contexts apart.
func TestCacheKey_OfAnInnerFunctionIsNotReplacedByAnother(t *testing.T) {
	type userKey struct{}
	from := func(key any) tables.Option {
		return tables.CacheKey(func(ctx context.Context) (any, bool) { return ctx.Value(key), true })
	}
	tenant, account := from(tenantKey{}), from(userKey{})
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		inner := tables.Wrap(set, "inner", func(ctx context.Context) (any, error) {
			w.queries.Add(1)
			return ctx.Value(tenantKey{}), nil
		}, anyUser, tenant)
		other := tables.Wrap(set, "other", inner, anyUser, account)
		both := tables.Wrap(set, "both", inner, anyUser, account, tenant)
		fixed := tables.Wrap(set, "fixed", func() (any, error) { return inner(asTenant("0")) }, anyUser)
		w.start(set)
		for i, name := range []string{"1", "2", "1"} {
			ctx := context.WithValue(asTenant(name), userKey{}, "1")
			var a, b, c any
			n := w.counting(func() {
				a, _ = other(ctx)
				b, _ = both(ctx)
				c, _ = fixed()
			})
			if a != name || b != name || c != "0" || n != int64(3-i) {
				t.Errorf("the tenant %s got %v, %v and %v with %d queries", name, a, b, c, n)
			}
		}
	})
}

func TestWrap_DoesNotCacheAResultWhoseInnerCallHasAHandleInAnInterface(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		inner := tables.Wrap(set, "inner", func(db any) (*user, error) { return w.byIDWith(t.Context(), db.(*dbHandle), 1) }, anyUser)
		h := &dbHandle{uncommitted: &user{ID: 1, Name: "rolled back"}}
		outer := tables.Wrap(set, "outer", func() (*user, error) { return inner(h) }, anyUser)
		w.start(set)
		w.counting(func() { _, _ = outer() })
		h.uncommitted = nil
		if u, _ := outer(); u.Name != "ada" {
			t.Errorf("got %+v after the rollback", u)
		}
	})
}

// The original uses a connection from its context, and does not check why its rows have ended.
func TestCacheKey_OfAContextEndsTheQueryOfACallerThatLeavesAndDropsItsRows(t *testing.T) {
	type connectionKey struct{}
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		list := tables.Wrap(set, "list", func(ctx context.Context) (rows []*user, _ error) {
			for len(rows) < 10 && ctx.Err() == nil {
				time.Sleep(7 * time.Millisecond)
				u, _ := w.byIDWith(ctx, ctx.Value(connectionKey{}).(*dbHandle), 1)
				rows = append(rows, u)
			}
			return rows, nil
		}, anyUser, byTenant)
		w.start(set)
		request := func(timeout time.Duration) (rows []*user) {
			h := new(dbHandle)
			defer h.closed.Store(true)
			ctx, cancel := context.WithTimeout(context.WithValue(asTenant("a"), connectionKey{}, h), timeout)
			defer cancel()
			rows, _ = list(ctx)
			return rows
		}
		var callers sync.WaitGroup
		defer callers.Wait()
		callers.Go(func() { request(10 * time.Millisecond) })
		synctest.Wait()
		for range 2 {
			if rows := request(time.Hour); len(rows) != 10 {
				t.Errorf("%d rows", len(rows))
			}
		}
	})
}

func TestCacheKey_ThatCannotStandForItsArgumentIsNotVerified(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		colleagues := tables.Wrap(set, "colleagues", func(u *user) ([]*user, error) { return w.ofTeam(u.Team) },
			tables.Field("users", "team_id", func(u *user) int64 { return u.Team }),
			tables.CacheKey(func(u *user) (*user, bool) { return &user{ID: u.ID}, true }))
		byName := tables.Wrap(set, "by name", w.byName, anyUser, tables.CacheKey(func(name string) (string, bool) { return "digest of " + name, true }))
		w.start(set)
		readSteadily(func() {
			_, _ = colleagues(&user{ID: 1, Team: 7})
			_, _ = byName("ada")
		})
		if compared := cachetest.Verify(t, set.Client()); compared != 0 || w.misses(set) != 2 || findings(set) != "[]" {
			t.Errorf("%d compared, %d queries, findings %s", compared, w.queries.Load(), findings(set))
		}
	})
}
