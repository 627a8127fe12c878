package cache_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

func TestNotFound_ForwardedFromAnotherCache(t *testing.T) {
	for name, forward := range map[string]func(error) error{
		"wrapped": func(err error) error { return fmt.Errorf("buyer: %w", err) },
		"bare":    func(err error) error { return err },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			users := w.instance(t)
			w.put("a", v1)
			w.put("c", v1)
			orders := mustNew(t, users.client, "orders", func(ctx context.Context, ids []string) (map[string]string, error) {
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
			single := mustNew(t, users.client, "single", cache.Single(func(ctx context.Context, id string) (string, error) {
				_, err := users.Get(ctx, id)
				return "", forward(err)
			}), cache.Policy{TTL: time.Hour})
			for _, c := range []*cache.Cache[string, string]{orders, single, single} {
				if _, err := c.Get(t.Context(), "b"); !errors.Is(err, cache.ErrNotFound) {
					t.Errorf("%s: %v, want ErrNotFound", c.Name(), err)
				}
				users.client.Idle(t)
			}
			if n := single.Stats().Loads; n != 1 {
				t.Errorf("the single-key loader ran %d times, want 1", n)
			}
			w.change(t, users, "b", v2)
			if v, err := orders.Get(t.Context(), "b"); v != v2 {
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
		i := newWorld(t).instance(t, func(s *setup) {
			s.loader = func(_ context.Context, keys []string) (map[string]string, error) {
				if slices.Contains(keys, "b") {
					return nil, missing
				}
				return map[string]string{"a": v1}, nil
			}
		})
		for _, ctx := range []context.Context{t.Context(), cache.Bypass(t.Context())} {
			if rows, err := i.GetMany(ctx, []string{"a", "b"}); len(rows) != 1 || rows["a"] != v1 || err != nil {
				t.Errorf("%s: GetMany = %v, %v", name, rows, err)
			}
		}
	}
}

func TestNotFound_EmptyBatchIsRepeatedOnceAndCached(t *testing.T) {
	w := newWorld(t)
	w.fail(cache.ErrNotFound)
	i := w.instance(t)
	for range 2 {
		if rows, err := i.GetMany(t.Context(), bulk("k", 1000)); len(rows) != 0 || err != nil || w.loads() != 1001 {
			t.Errorf("GetMany = %v, %v after %d loads, want 1001", rows, err, w.loads())
		}
		i.client.Idle(t)
	}
}

func TestNotFound_RowAfterManyMissingKeys(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world, open opener) {
		w.put("row", v1)
		i := open(func(s *setup) {
			s.loader = func(ctx context.Context, keys []string) (map[string]string, error) {
				rows, err := w.load(ctx, keys)
				if err == nil && len(rows) < len(keys) {
					return nil, cache.ErrNotFound
				}
				return rows, err
			}
		})
		load := w.hold(t)
		batch := start(func() (map[string]string, error) { return i.GetMany(t.Context(), append(bulk("missing", 40), "row")) })
		load.await(t, "the batch")
		joined := i.startGet(t.Context(), "row")
		eventually(t, "the Get joins the batch", func() bool { return i.Stats().Joined == 1 })
		load.open()
		(<-joined).must(t, v1)
		if got := <-batch; len(got.value) != 1 || got.value["row"] != v1 || got.err != nil {
			t.Errorf("GetMany = %v", got)
		}
	})
}

func TestNotFound_ForwardedInKeyErrors(t *testing.T) {
	for _, missing := range []error{cache.ErrNotFound, sql.ErrNoRows} {
		w := newWorld(t)
		w.fail(missing)
		users := w.instance(t)
		orders := mustNew(t, users.client, "orders", func(ctx context.Context, ids []string) (map[string]string, error) {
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
