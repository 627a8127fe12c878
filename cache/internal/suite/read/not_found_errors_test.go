package read

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestNotFound_ForwardedFromAnotherCache(t *testing.T) {
	for name, forward := range map[string]func(error) error{
		"wrapped": func(err error) error { return fmt.Errorf("buyer: %w", err) },
		"bare":    func(err error) error { return err },
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			users := w.Instance(t)
			w.Put("a", V1)
			w.Put("c", V1)
			orders := MustNew(t, users.Client, "orders", func(ctx context.Context, ids []string) (map[string]string, error) {
				rows := map[string]string{}
				for _, id := range ids {
					buyer, err := users.Get(ctx, id)
					if err != nil {
						return nil, forward(err)
					}
					rows[id] = buyer
				}
				return rows, nil
			}, cache.Policy{TTL: time.Hour})
			rows, err := orders.GetMany(t.Context(), []string{"a", "b", "c"})
			if failed, ok := errors.AsType[*cache.KeyErrors[string]](err); len(rows) != 2 || !ok || len(failed.ByKey) != 1 || failed.ByKey["b"] == nil {
				t.Errorf("GetMany = %v, %v; want two orders and an error for b", rows, err)
			}
			single := MustNew(t, users.Client, "single", cache.Single(func(ctx context.Context, id string) (string, error) {
				_, err := users.Get(ctx, id)
				return "", forward(err)
			}), cache.Policy{TTL: time.Hour})
			for _, c := range []*cache.Cache[string, string]{orders, single, single} {
				if _, err := c.Get(t.Context(), "b"); !errors.Is(err, cache.ErrNotFound) {
					t.Errorf("%s: %v, want ErrNotFound", c.Name(), err)
				}
				AwaitIdle(t, users.Client)
			}
			if n := single.Stats().Loads; n != 1 {
				t.Errorf("the single-key loader ran %d times, want 1", n)
			}
			w.Change(t, users, "b", V2)
			if v, err := orders.Get(t.Context(), "b"); v != V2 {
				t.Errorf("the order was cached as absent: %q, %v", v, err)
			}
		})
	}
}

func TestNotFound_BatchStopsAtFirstMissingRow(t *testing.T) {
	for name, missing := range map[string]error{
		"ErrNotFound":             cache.ErrNotFound,
		"KeyErrors without a map": &cache.KeyErrors[string]{ByKey: map[string]error{"b": cache.ErrNotFound}},
	} {
		i := NewWorld(t).Instance(t, func(s *Setup) {
			s.Loader = func(_ context.Context, keys []string) (map[string]string, error) {
				if slices.Contains(keys, "b") {
					return nil, missing
				}
				return map[string]string{"a": V1}, nil
			}
		})
		for _, ctx := range []context.Context{t.Context(), cache.Bypass(t.Context())} {
			if rows, err := i.GetMany(ctx, []string{"a", "b"}); len(rows) != 1 || rows["a"] != V1 || err != nil {
				t.Errorf("%s: GetMany = %v, %v", name, rows, err)
			}
		}
	}
}

func TestNotFound_EmptyBatchIsRepeatedOnceAndCached(t *testing.T) {
	w := NewWorld(t)
	w.Fail(cache.ErrNotFound)
	i := w.Instance(t)
	for range 2 {
		if rows, err := i.GetMany(t.Context(), Bulk("k", 1000)); len(rows) != 0 || err != nil || w.Loads() != 1001 {
			t.Errorf("GetMany = %v, %v after %d loads, want 1001", rows, err, w.Loads())
		}
		AwaitIdle(t, i.Client)
	}
}

func TestNotFound_RowAfterManyMissingKeys(t *testing.T) {
	InBothModes(t, func(t *testing.T, w *World, open Opener) {
		w.Put("row", V1)
		i := open(func(s *Setup) {
			s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
				rows, err := w.Load(ctx, keys)
				if err == nil && len(rows) < len(keys) {
					return nil, cache.ErrNotFound
				}
				return rows, err
			}
		})
		load := w.Hold(t)
		batch := Start(func() (map[string]string, error) { return i.GetMany(t.Context(), append(Bulk("missing", 40), "row")) })
		load.Await(t, "the batch")
		joined := i.StartGet(t.Context(), "row")
		Eventually(t, "the Get joins the batch", func() bool { return i.Stats().Joined == 1 })
		load.Open()
		(<-joined).Must(t, V1)
		if got := <-batch; len(got.Value) != 1 || got.Value["row"] != V1 || got.Err != nil {
			t.Errorf("GetMany = %v", got)
		}
	})
}

func TestNotFound_ForwardedInKeyErrors(t *testing.T) {
	for _, missing := range []error{cache.ErrNotFound, sql.ErrNoRows} {
		w := NewWorld(t)
		w.Fail(missing)
		users := w.Instance(t)
		orders := MustNew(t, users.Client, "orders", func(ctx context.Context, ids []string) (map[string]string, error) {
			_, err := users.Get(ctx, "buyer")
			return map[string]string{}, &cache.KeyErrors[string]{ByKey: map[string]error{ids[0]: fmt.Errorf("buyer: %w", err)}}
		}, cache.Policy{TTL: time.Hour}, cache.Hooks[string, string]{NotFound: func(err error) bool { return errors.Is(err, sql.ErrNoRows) }})
		for range 2 {
			if _, err := orders.GetMany(t.Context(), []string{"order"}); !errors.Is(err, missing) {
				t.Errorf("GetMany: %v, want %v", err, missing)
			}
		}
	}
}

// A handler that tests for its driver's error must see it wherever the absence was cached.
func TestNotFoundError_MatchesEveryMissingResult(t *testing.T) {
	errNoRecord, errOther := errors.New("record not found"), errors.New("no such node")
	hooks := cache.Hooks[string, string]{NotFoundError: errNoRecord, NotFound: func(err error) bool { return err == errOther }}
	for _, reported := range []error{errNoRecord, fmt.Errorf("query: %w", errNoRecord), errOther, cache.ErrNotFound} {
		w := NewWorld(t)
		load := func(context.Context, string) (string, error) { return "", reported }
		check := func(call string, err error) {
			t.Helper()
			if !errors.Is(err, errNoRecord) || !errors.Is(err, cache.ErrNotFound) {
				t.Errorf("%v: %s = %v", reported, call, err)
			}
		}
		for _, tier := range []cache.Tier{cache.TierLoader, cache.TierRedis} {
			client := w.Instance(t).Client
			users := MustNew(t, client, "rows", cache.Single(load), cache.Policy{TTL: time.Hour}, hooks)
			r, err := users.GetResult(t.Context(), "a")
			check("GetResult", err)
			if r.Tier != tier {
				t.Errorf("%v: the result is from %v, want %v", reported, r.Tier, tier)
			}
			AwaitIdle(t, client)
			_, err = users.Get(t.Context(), "a")
			check("Get", err)
			_, err = users.GetCached(t.Context(), "a")
			check("GetCached", err)
			_, err = users.Get(cache.Bypass(t.Context()), "a")
			check("Bypass", err)
			_, err = users.Fetch(t.Context(), "b", func(ctx context.Context) (string, error) { return load(ctx, "b") })
			check("Fetch", err)

			byName, err := cache.NewIndex(users, "name", load, func(name string) string { return name })
			MustDo(t, err)
			_, err = byName.Get(t.Context(), "ada")
			check("Index.Get", err)
			above := MustNew(t, client, "above", cache.Single(users.Get), cache.Policy{TTL: time.Hour})
			for _, c := range []*cache.Cache[string, string]{users, above} {
				if rows, err := c.GetMany(t.Context(), []string{"a", "c", "d"}); len(rows) > 0 || err != nil {
					t.Errorf("%v: GetMany of %s = %v, %v", reported, c.Name(), rows, err)
				}
			}
		}
	}
}
