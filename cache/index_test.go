package cache_test

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
)

// byValue finds the key of a row, ignoring case.
func (s *source) byValue(ctx context.Context, value string) (string, error) {
	rows, err := s.load(ctx, []string{"k", "other"})
	for key, row := range rows {
		if strings.EqualFold(row, value) {
			return key, nil
		}
	}
	return "", cmp.Or(err, cache.ErrNotFound)
}

func TestIndex_FollowsTheRow(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world, open opener) {
		i, ctx := open(func(s *setup) { s.policy.StaleTTL = time.Hour }), t.Context()
		byEmail, err := cache.NewIndex(i.Cache, "email", w.byValue, strings.Clone, cache.IndexHooks[string]{Normalize: strings.ToLower})
		mustDo(t, err)
		expect := func(email, want string) {
			t.Helper()
			if got, err := byEmail.Get(ctx, email); got != want || want == "" && err != cache.ErrNotFound {
				t.Errorf("Get(%q) = %q, %v; want %q", email, got, err, want)
			}
		}
		expect("ada", "")
		w.change(t, i, "k", "Ada") // a signup
		w.change(t, i, "other", "Bob")
		expect("ada", "Ada")
		expect("bob", "Bob")
		w.change(t, i, "k", "BOB") // a swap
		w.change(t, i, "other", "ADA")
		expect("ada", "ADA")
		expect("bob", "BOB")
		w.change(t, i, "k", "Eve")
		expect("bob", "")
		expect("eve", "Eve")

		i.client.Idle(t)
		loads, trips := w.loads(), i.client.Stats().RoundTrips
		expect("EVE", "Eve")
		if w.mustHaveLoaded(t, loads); i.client.Stats().RoundTrips != trips {
			t.Error("a warm read used Redis")
		}
		w.put("k", "Zoe") // not invalidated yet
		expect("zoe", "Zoe")

		exact, err := cache.NewIndex(i.Cache, "exact", w.byValue, strings.Clone)
		mustDo(t, err)
		_, err = exact.Get(ctx, "ada")
		mustBe(t, err, cache.ErrIndexMismatch)
	})
}

func TestIndex_SignupDuringASharedLookup(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world, open opener) {
		i := open()
		byEmail, err := cache.NewIndex(i.Cache, "email", w.byValue, strings.Clone)
		mustDo(t, err)
		get := func() (string, error) { return byEmail.Get(t.Context(), "ada") }
		query, before := w.hold(t), start(get)
		query.await(t, "the query")
		w.change(t, i, "k", "ada")
		after := start(get)
		eventually(t, "the query is shared", func() bool { return i.client.Caches()[1].Stats().Joined == 1 })
		query.open()
		mustBe(t, (<-before).err, cache.ErrNotFound)
		(<-after).must(t, "ada")
	})
}

func TestIndex_PrimaryKeyThatJSONWouldLose(t *testing.T) {
	type id struct{ tenant string }
	client := newWorld(t).instance(t).client
	rows, err := cache.New(client, "rows", cache.Single(func(_ context.Context, k id) (string, error) { return k.tenant, nil }), cache.Policy{TTL: time.Hour})
	mustDo(t, err)
	index, err := cache.NewIndex(rows, "n", func(context.Context, int) (id, error) { return id{"acme"}, nil }, func(string) int { return 1 })
	mustDo(t, err)
	for range 2 { // the first lookup finds the key and confirms it
		if got, err := index.Get(t.Context(), 1); got != "acme" || client.Caches()[1].Stats().Loads != 2 {
			t.Errorf("got %q, %v; %+v", got, err, client.Caches()[1].Stats())
		}
	}
}

// accounts has a unique index on the email of the rows that are not deleted. Its loader returns deleted rows too.
type accounts struct {
	active  atomic.Int64 // the row that has the email
	queries atomic.Int64
	delay   func()
}

func (db *accounts) open(t *testing.T, client *cache.Client, policy cache.Policy) (*cache.Cache[int, [2]int], *cache.Index[int, int, [2]int]) {
	t.Helper()
	const email = 7
	rows := mustNew(t, client, "account", cache.Single(func(_ context.Context, id int) ([2]int, error) {
		if db.delay != nil {
			db.delay()
		}
		return [2]int{id, email}, nil
	}), policy)
	byEmail, err := cache.NewIndex(rows, "email", func(context.Context, int) (int, error) {
		db.queries.Add(1)
		if id := db.active.Load(); id != 0 {
			return int(id), nil
		}
		return 0, cache.ErrNotFound
	}, func(row [2]int) int { return row[1] })
	mustDo(t, err)
	return rows, byEmail
}

func TestIndex_SoftDeletedRowGivesUpItsKey(t *testing.T) {
	for name, invalidate := range map[string]func(context.Context, *cache.Cache[int, [2]int], int) error{
		"Invalidate": func(ctx context.Context, c *cache.Cache[int, [2]int], id int) error {
			return c.Invalidate(ctx, id, id+1)
		},
		"InvalidateAll": func(ctx context.Context, c *cache.Cache[int, [2]int], _ int) error { return c.InvalidateAll(ctx) },
		"Set": func(ctx context.Context, c *cache.Cache[int, [2]int], id int) error {
			return c.Set(ctx, id, [2]int{id, 7})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, _ *world, open opener) {
				var db accounts
				client, ctx := open().client, cache.Consistent(t.Context())
				rows, byEmail := db.open(t, client, cache.Resilient(time.Hour))
				writer := rows
				if !client.Local() {
					writer, _ = db.open(t, open().client, cache.Resilient(time.Hour))
				}
				for id, next := 0, 1; id != 3; id, next = next, (next+1)%4 {
					db.active.Store(int64(next))
					mustDo(t, invalidate(ctx, writer, id))
					if row, err := byEmail.Get(ctx, 7); row[0] != next || err != nil {
						t.Errorf("Get = %v, %v; want row %d", row, err, next)
					}
				}
				db.active.Store(0)
				mustDo(t, invalidate(ctx, writer, 3))
				_, err := byEmail.Get(ctx, 7)
				mustBe(t, err, cache.ErrNotFound)
			})
		})
	}
}

func TestIndex_SoftDeleteBetweenTheQueryAndTheRow(t *testing.T) {
	inBothModes(t, func(t *testing.T, _ *world, open opener) {
		var db accounts
		db.active.Store(1)
		db.delay = func() { db.active.Store(min(db.active.Load()+1, 5)) } // until the lookup reads from the source
		_, byEmail := db.open(t, open().client, cache.Policy{TTL: time.Hour})
		for range 2 {
			if row, err := byEmail.Get(t.Context(), 7); row[0] != 5 || err != nil {
				t.Errorf("Get = %v, %v; want row 5", row, err)
			}
		}
	})
}

func TestIndex_InstancesShareOneQueryPerRowVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var db accounts
		db.active.Store(1)
		server := cachetest.NewRedis(t)
		var rows *cache.Cache[int, [2]int]
		var calls []func()
		for range 3 {
			var byEmail *cache.Index[int, int, [2]int]
			rows, byEmail = db.open(t, server.Open(cache.Config{}), cache.Policy{TTL: time.Hour})
			calls = append(calls, slices.Repeat([]func(){func() {
				if row, err := byEmail.Get(t.Context(), 7); row[0] != 1 || err != nil {
					t.Errorf("Get = %v, %v", row, err)
				}
			}}, 10)...)
		}
		calls[0]()
		for _, want := range []int64{2, 3} {
			synctest.Wait()
			if together(t, calls...); db.queries.Load() != want {
				t.Errorf("%d queries, want %d", db.queries.Load(), want)
			}
			synctest.Wait()
			mustDo(t, rows.Invalidate(t.Context(), 1))
		}
	})
}

func TestIndex_UnknownKeyRespectsMaxLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running, most, queries atomic.Int64
		rows := mustNew(t, cachetest.NewRedis(t).Open(cache.Config{MaxLoads: 4}), "account", loadText[int], cache.Resilient(time.Minute))
		byEmail, err := cache.NewIndex(rows, "email", func(context.Context, string) (int, error) {
			queries.Add(1)
			if n := running.Add(1); n > most.Load() {
				most.Store(n)
			}
			defer running.Add(-1)
			time.Sleep(20 * time.Millisecond)
			return 0, cache.ErrNotFound
		}, strings.Clone)
		mustDo(t, err)
		var calls []func()
		for n := range 200 {
			calls = append(calls, func() {
				time.Sleep(time.Duration(n) * 50 * time.Microsecond)
				_, err := byEmail.Get(t.Context(), "unknown")
				mustBe(t, err, cache.ErrNotFound)
			})
		}
		if together(t, calls...); most.Load() > 4 || queries.Load() > 4 {
			t.Errorf("%d queries, %d concurrent", queries.Load(), most.Load())
		}
	})
}

func TestIndex_RefreshedRowIsServedWhileTheDatabaseIsDown(t *testing.T) {
	inFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
		var down atomic.Bool
		check := func() error { return map[bool]error{true: errors.New("database is down")}[down.Load()] }
		rows := mustNew(t, client, "account", cache.Single(func(context.Context, int) (string, error) { return "ada", check() }), cache.Resilient(10*time.Second))
		byName, err := cache.NewIndex(rows, "name", func(context.Context, string) (int, error) { return 1, check() }, strings.Clone)
		mustDo(t, err)
		mustDo(t, rows.Set(t.Context(), 1, "ada"))
		_, err = byName.Get(t.Context(), "ada")
		mustDo(t, err)
		for range 60 {
			time.Sleep(500 * time.Millisecond)
			_, err := rows.Get(t.Context(), 1)
			mustDo(t, err)
		}
		down.Store(true)
		if got, err := byName.Get(t.Context(), "ada"); got != "ada" || err != nil || rows.Stats().Refreshes == 0 {
			t.Errorf("Get = %q, %v after %d refreshes", got, err, rows.Stats().Refreshes)
		}
	})
}

func TestIndex_RefreshUsesBackgroundContext(t *testing.T) {
	inFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
		rows := mustNew(t, client, "account", loadText[int], cache.Resilient(10*time.Second))
		withTenant := func(ctx context.Context, _ int) context.Context { return context.WithValue(ctx, tenantKey{}, "acme") }
		index, err := cache.NewIndex(rows, "n", func(ctx context.Context, _ int) (int, error) {
			if ctx.Value(tenantKey{}) == nil {
				return 0, cache.ErrNotFound
			}
			return 1, nil
		}, func(string) int { return 7 }, cache.IndexHooks[int]{BackgroundContext: withTenant})
		mustDo(t, err)
		for n, ctx := 0, withTenant(t.Context(), 7); n < 200; n, ctx = n+1, t.Context() { // only the first read has a tenant
			_, err := index.Get(ctx, 7)
			mustDo(t, err)
			time.Sleep(250 * time.Millisecond)
		}
	})
}
