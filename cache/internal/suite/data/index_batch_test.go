package data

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// hostIndex finds the rows "a" and "b" by any word of their values.
type hostIndex struct {
	*cache.Index[string, string, string]
	rows    cache.Untyped
	queries atomic.Int64
}

var errBadHost = errors.New("the query failed")

func newHostIndex(w *World, i *Instance, negativeTTL time.Duration) *hostIndex {
	x := &hostIndex{rows: i.Cache}
	x.Index = Must(cache.NewMultiIndex(i.Cache, "host", func(_ context.Context, host string) (string, error) {
		if x.queries.Add(1); host == "bad" {
			return "", errBadHost
		}
		rows, _, _ := w.Read([]string{"a", "b"})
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
	InFakeModes(t, func(t *testing.T, w *World, open Opener) {
		i := open()
		x, keys := newHostIndex(w, i, 0), []string{"x", "X", "y", "z", "unknown", "bad", ""}
		for _, rows := range [][2]string{{"x y", "z"}, {"x", "y z"}} { // y moves
			w.Change(t, i, "a", rows[0])
			w.Change(t, i, "b", rows[1])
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
		MustBe(t, err, cache.ErrBadKey)
	})
}

func TestIndex_GetManyReadsTwoBatches(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i, keys := w.LiveInstance(t, LocalTTL(cache.Off)), []string{"x", "y", "z"}
		x := newHostIndex(w, i, 0)
		w.Put("a", "x y")
		w.Put("b", "z")
		Must(x.GetMany(t.Context(), keys))
		AwaitIdle(t, i.Client)
		queries, trips := x.queries.Load(), i.Client.Stats().RoundTrips
		found := Must(x.GetMany(t.Context(), keys))
		if queries, trips = x.queries.Load()-queries, i.Client.Stats().RoundTrips-trips; len(found) != 3 || queries != 0 || trips != 2 {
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
			InFakeModes(t, func(t *testing.T, w *World, open Opener) {
				i, ctx := open(), t.Context()
				x := newHostIndex(w, i, time.Minute)
				pages := Track(t, i, "pages", func(ctx context.Context, host string) (string, error) {
					row, _ := x.Get(ctx, host)
					return "page " + row, nil
				})
				for range 1000 {
					_, err := x.Get(ctx, "new")
					MustBe(t, err, cache.ErrNotFound)
					Must(x.GetMany(ctx, []string{"new"}))
					Must(pages.Get(ctx, "new"))
					AwaitIdle(t, i.Client)
				}
				if queries, built := x.queries.Load(), pages.Loads.Load(); queries != 1 || built != 1 {
					t.Errorf("%d queries, and the page was built %d times", queries, built)
				}
				w.Change(t, i, "a", "new")
				MustDo(t, invalidate(ctx, x))
				if page, err := pages.Get(ctx, "new"); page != "page new" || err != nil {
					t.Errorf("after the invalidation: %q, %v", page, err)
				}
			})
		})
	}
}

// This happens while a deploy turns NegativeTTL on or off.
func TestIndex_IgnoresTheFailedLookupsOfOtherInstances(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		caching, plain, ctx := w.LiveInstance(t), w.LiveInstance(t), t.Context()
		Must(newHostIndex(w, caching, time.Minute).GetMany(ctx, []string{"x", "y"}))
		AwaitIdle(t, caching.Client)
		w.Change(t, plain, "a", "x y")
		x := newHostIndex(w, plain, 0)
		if row, err := x.Get(ctx, "x"); row != "x y" || err != nil {
			t.Errorf("Get = %q, %v", row, err)
		}
		if found, err := x.GetMany(ctx, []string{"y"}); found["y"] != "x y" || err != nil {
			t.Errorf("GetMany = %v, %v", found, err)
		}
	})
}
