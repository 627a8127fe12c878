package cache_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// hostIndex finds the rows "a" and "b" by any word of their values.
type hostIndex struct {
	*cache.Index[string, string, string]
	rows    cache.Untyped
	queries atomic.Int64
}

var errBadHost = errors.New("the query failed")

func (w *world) hostIndex(i *instance, negativeTTL time.Duration) *hostIndex {
	x := &hostIndex{rows: i.Cache}
	x.Index = must(cache.NewMultiIndex(i.Cache, "host", func(_ context.Context, host string) (string, error) {
		if x.queries.Add(1); host == "bad" {
			return "", errBadHost
		}
		rows, _, _ := w.read([]string{"a", "b"})
		for key, hosts := range rows {
			if slices.Contains(strings.Fields(hosts), host) {
				return key, nil
			}
		}
		return "", cache.ErrNotFound
	}, strings.Fields, cache.IndexHooks[string]{Normalize: strings.ToLower, NegativeTTL: negativeTTL}))
	return x
}

func TestIndex_GetManyFollowsRowsWithSeveralKeys(t *testing.T) {
	inFakeModes(t, func(t *testing.T, w *world, open opener) {
		i := open()
		x, keys := w.hostIndex(i, 0), []string{"x", "X", "y", "z", "unknown", "bad", ""}
		for _, rows := range [][2]string{{"x y", "z"}, {"x", "y z"}} { // y moves
			w.change(t, i, "a", rows[0])
			w.change(t, i, "b", rows[1])
			want := map[string]string{"x": rows[0], "X": rows[0], "y": rows[1], "z": rows[1]}
			if strings.Contains(rows[0], "y") {
				want["y"] = rows[0]
			}
			for _, ctx := range []context.Context{t.Context(), cache.Bypass(t.Context())} {
				found, err := x.GetMany(ctx, keys[:6])
				if failed, _ := errors.AsType[*cache.KeyErrors[string]](err); !maps.Equal(found, want) || failed == nil || len(failed.ByKey) != 1 || !errors.Is(failed.ByKey["bad"], errBadHost) {
					t.Errorf("GetMany = %v, %v", found, err)
				}
			}
		}
		_, err := x.GetMany(t.Context(), keys[6:])
		mustBe(t, err, cache.ErrBadKey)
	})
}

func TestIndex_GetManyReadsTwoBatches(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i, keys := w.liveInstance(t, localTTL(cache.Off)), []string{"x", "y", "z"}
		x := w.hostIndex(i, 0)
		w.put("a", "x y")
		w.put("b", "z")
		must(x.GetMany(t.Context(), keys))
		i.client.Idle(t)
		queries, trips := x.queries.Load(), i.client.Stats().RoundTrips
		found := must(x.GetMany(t.Context(), keys))
		if queries, trips = x.queries.Load()-queries, i.client.Stats().RoundTrips-trips; len(found) != 3 || queries != 0 || trips != 2 {
			t.Errorf("%d rows took %d queries and %d round trips", len(found), queries, trips)
		}
	})
}

func TestIndex_CachesFailedLookupsUntilInvalidated(t *testing.T) {
	for name, invalidate := range map[string]func(context.Context, *hostIndex) error{
		"Invalidate":                func(ctx context.Context, x *hostIndex) error { return x.Invalidate(ctx, "NEW") },
		"InvalidateAll":             func(ctx context.Context, x *hostIndex) error { return x.InvalidateAll(ctx) },
		"InvalidateAll of the rows": func(ctx context.Context, x *hostIndex) error { return x.rows.InvalidateAll(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			inFakeModes(t, func(t *testing.T, w *world, open opener) {
				i, ctx := open(), t.Context()
				x := w.hostIndex(i, time.Minute)
				pages := track(t, i, "pages", func(ctx context.Context, host string) (string, error) {
					row, _ := x.Get(ctx, host)
					return "page " + row, nil
				})
				for range 1000 {
					_, err := x.Get(ctx, "new")
					mustBe(t, err, cache.ErrNotFound)
					must(x.GetMany(ctx, []string{"new"}))
					must(pages.Get(ctx, "new"))
					i.client.Idle(t)
				}
				if queries, built := x.queries.Load(), pages.loads.Load(); queries != 1 || built != 1 {
					t.Errorf("%d queries, and the page was built %d times", queries, built)
				}
				w.change(t, i, "a", "new")
				mustDo(t, invalidate(ctx, x))
				if page, err := pages.Get(ctx, "new"); page != "page new" || err != nil {
					t.Errorf("after the invalidation: %q, %v", page, err)
				}
			})
		})
	}
}

// This happens while a deploy turns NegativeTTL on or off.
func TestIndex_IgnoresTheFailedLookupsOfOtherInstances(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		caching, plain, ctx := w.liveInstance(t), w.liveInstance(t), t.Context()
		must(w.hostIndex(caching, time.Minute).GetMany(ctx, []string{"x", "y"}))
		caching.client.Idle(t)
		w.change(t, plain, "a", "x y")
		x := w.hostIndex(plain, 0)
		if row, err := x.Get(ctx, "x"); row != "x y" || err != nil {
			t.Errorf("Get = %q, %v", row, err)
		}
		if found, err := x.GetMany(ctx, []string{"y"}); found["y"] != "x y" || err != nil {
			t.Errorf("GetMany = %v, %v", found, err)
		}
	})
}
