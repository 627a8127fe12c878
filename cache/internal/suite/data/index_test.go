package data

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// byValue finds the key of a row, ignoring case.
func byValue(s *Source) func(context.Context, string) (string, error) {
	return func(ctx context.Context, value string) (string, error) {
		rows, err := s.Load(ctx, []string{"k", "other"})
		for key, row := range rows {
			if strings.EqualFold(row, value) {
				return key, nil
			}
		}
		return "", cmp.Or(err, cache.ErrNotFound)
	}
}

func TestIndex_FollowsTheRow(t *testing.T) {
	InBothModes(t, func(t *testing.T, w *World, open Opener) {
		i, ctx := open(func(s *Setup) { s.Policy.StaleTTL = time.Hour }), t.Context()
		byEmail, err := cache.NewIndex(i.Cache, "email", byValue(w.Source), strings.Clone, cache.IndexHooks[string]{Normalize: strings.ToLower})
		MustDo(t, err)
		expect := func(email, want string) {
			t.Helper()
			if got, err := byEmail.Get(ctx, email); got != want || want == "" && err != cache.ErrNotFound {
				t.Errorf("Get(%q) = %q, %v; want %q", email, got, err, want)
			}
		}
		expect("ada", "")
		w.Change(t, i, "k", "Ada") // a signup
		w.Change(t, i, "other", "Bob")
		expect("ada", "Ada")
		expect("bob", "Bob")
		w.Change(t, i, "k", "BOB") // a swap
		w.Change(t, i, "other", "ADA")
		expect("ada", "ADA")
		expect("bob", "BOB")
		w.Change(t, i, "k", "Eve")
		expect("bob", "")
		expect("eve", "Eve")

		AwaitIdle(t, i.Client)
		loads, trips := w.Loads(), i.Client.Stats().RoundTrips
		expect("EVE", "Eve")
		if w.MustHaveLoaded(t, loads); i.Client.Stats().RoundTrips != trips {
			t.Error("a warm read used Redis")
		}
		w.Put("k", "Zoe") // not invalidated yet
		expect("zoe", "Zoe")

		exact, err := cache.NewIndex(i.Cache, "exact", byValue(w.Source), strings.Clone)
		MustDo(t, err)
		_, err = exact.Get(ctx, "ada")
		MustBe(t, err, cache.ErrIndexMismatch)
	})
}

func TestIndex_SignupDuringASharedLookup(t *testing.T) {
	InBothModes(t, func(t *testing.T, w *World, open Opener) {
		i := open()
		byEmail, err := cache.NewIndex(i.Cache, "email", byValue(w.Source), strings.Clone)
		MustDo(t, err)
		get := func() (string, error) { return byEmail.Get(t.Context(), "ada") }
		query, before := w.Hold(t), Start(get)
		query.Await(t, "the query")
		w.Change(t, i, "k", "ada")
		after := Start(get)
		Eventually(t, "the query is shared", func() bool { return i.Client.Caches()[1].Stats().Joined == 1 })
		query.Open()
		MustBe(t, (<-before).Err, cache.ErrNotFound)
		(<-after).Must(t, "ada")
	})
}

func TestIndex_PrimaryKeyThatJSONWouldLose(t *testing.T) {
	type id struct{ tenant string }
	client := NewWorld(t).Instance(t).Client
	rows, err := cache.New(client, "rows", cache.Single(func(_ context.Context, k id) (string, error) { return k.tenant, nil }), cache.Policy{TTL: time.Hour})
	MustDo(t, err)
	index, err := cache.NewIndex(rows, "n", func(context.Context, int) (id, error) { return id{"acme"}, nil }, func(string) int { return 1 })
	MustDo(t, err)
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
	rows := MustNew(t, client, "account", cache.Single(func(_ context.Context, id int) ([2]int, error) {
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
	MustDo(t, err)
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
			InBothModes(t, func(t *testing.T, _ *World, open Opener) {
				var db accounts
				client, ctx := open().Client, cache.Consistent(t.Context())
				rows, byEmail := db.open(t, client, cache.Resilient(time.Hour))
				writer := rows
				if !client.Local() {
					writer, _ = db.open(t, open().Client, cache.Resilient(time.Hour))
				}
				for id, next := 0, 1; id != 3; id, next = next, (next+1)%4 {
					db.active.Store(int64(next))
					MustDo(t, invalidate(ctx, writer, id))
					if row, err := byEmail.Get(ctx, 7); row[0] != next || err != nil {
						t.Errorf("Get = %v, %v; want row %d", row, err, next)
					}
				}
				db.active.Store(0)
				MustDo(t, invalidate(ctx, writer, 3))
				_, err := byEmail.Get(ctx, 7)
				MustBe(t, err, cache.ErrNotFound)
			})
		})
	}
}

func TestIndex_SoftDeleteBetweenTheQueryAndTheRow(t *testing.T) {
	InBothModes(t, func(t *testing.T, _ *World, open Opener) {
		var db accounts
		db.active.Store(1)
		db.delay = func() { db.active.Store(min(db.active.Load()+1, 5)) } // until the lookup reads from the source
		_, byEmail := db.open(t, open().Client, cache.Policy{TTL: time.Hour})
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
			if Together(t, calls...); db.queries.Load() != want {
				t.Errorf("%d queries, want %d", db.queries.Load(), want)
			}
			synctest.Wait()
			MustDo(t, rows.Invalidate(t.Context(), 1))
		}
	})
}

func TestIndex_UnknownKeyRespectsMaxLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running, most, queries atomic.Int64
		rows := MustNew(t, cachetest.NewRedis(t).Open(cache.Config{MaxLoads: 4}), "account", LoadText[int], cache.Resilient(time.Minute))
		byEmail, err := cache.NewIndex(rows, "email", func(context.Context, string) (int, error) {
			queries.Add(1)
			if n := running.Add(1); n > most.Load() {
				most.Store(n)
			}
			defer running.Add(-1)
			time.Sleep(20 * time.Millisecond)
			return 0, cache.ErrNotFound
		}, strings.Clone)
		MustDo(t, err)
		var calls []func()
		for n := range 200 {
			calls = append(calls, func() {
				time.Sleep(time.Duration(n) * 50 * time.Microsecond)
				_, err := byEmail.Get(t.Context(), "unknown")
				MustBe(t, err, cache.ErrNotFound)
			})
		}
		if Together(t, calls...); most.Load() > 4 || queries.Load() > 4 {
			t.Errorf("%d queries, %d concurrent", queries.Load(), most.Load())
		}
	})
}

func TestIndex_RefreshedRowIsServedWhileTheDatabaseIsDown(t *testing.T) {
	InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
		var down atomic.Bool
		check := func() error { return map[bool]error{true: errors.New("database is down")}[down.Load()] }
		rows := MustNew(t, client, "account", cache.Single(func(context.Context, int) (string, error) { return "ada", check() }), cache.Resilient(10*time.Second))
		byName, err := cache.NewIndex(rows, "name", func(context.Context, string) (int, error) { return 1, check() }, strings.Clone)
		MustDo(t, err)
		MustDo(t, rows.Set(t.Context(), 1, "ada"))
		_, err = byName.Get(t.Context(), "ada")
		MustDo(t, err)
		for range 60 {
			time.Sleep(500 * time.Millisecond)
			_, err := rows.Get(t.Context(), 1)
			MustDo(t, err)
		}
		down.Store(true)
		if got, err := byName.Get(t.Context(), "ada"); got != "ada" || err != nil || rows.Stats().Refreshes == 0 {
			t.Errorf("Get = %q, %v after %d refreshes", got, err, rows.Stats().Refreshes)
		}
	})
}

func TestIndex_RefreshUsesBackgroundContext(t *testing.T) {
	InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
		rows := MustNew(t, client, "account", LoadText[int], cache.Resilient(10*time.Second))
		withTenant := func(ctx context.Context, _ int) context.Context { return context.WithValue(ctx, tenantKey{}, "acme") }
		index, err := cache.NewIndex(rows, "n", func(ctx context.Context, _ int) (int, error) {
			if ctx.Value(tenantKey{}) == nil {
				return 0, cache.ErrNotFound
			}
			return 1, nil
		}, func(string) int { return 7 }, cache.IndexHooks[int]{BackgroundContext: withTenant})
		MustDo(t, err)
		for n, ctx := 0, withTenant(t.Context(), 7); n < 200; n, ctx = n+1, t.Context() { // only the first read has a tenant
			_, err := index.Get(ctx, 7)
			MustDo(t, err)
			time.Sleep(250 * time.Millisecond)
		}
	})
}

type tenantKey struct{}
