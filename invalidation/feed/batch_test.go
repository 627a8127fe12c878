package feed_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// Either cache may be built from the other, so each must be invalidated after the other.
func TestBatch_RoundsSpanClients(t *testing.T) {
	var order []int
	_, sink := startSink(t, func(f *feed.Feed) {
		for i := range 2 {
			client := openLocal(t)
			load := cache.Single(func(context.Context, int) (int, error) { return 0, nil })
			c, err := cache.New(client, "rows", load, cache.Policy{TTL: time.Hour}, cache.Hooks[int, int]{
				Key: func(dst []byte, _ int) ([]byte, error) {
					if len(order) == 0 || order[len(order)-1] != i {
						order = append(order, i)
					}
					return append(dst, 'k'), nil
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			feed.Keys(f, "rows", c, func(feed.Row) (int, error) { return 1, nil })
		}
	})
	order = nil
	if deliver(t, sink, feed.Row{}); len(order) < 3 {
		t.Errorf("order of invalidations: %v", order)
	}
}

func openLocal(t *testing.T) *cache.Client {
	client, err := cache.OpenLocal(cache.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// Tags that need several commands can reach an outer entry before the inner one.
func TestBatch_RepeatsTagsThatNeedSeveralCommands(t *testing.T) {
	for count, rounds := range map[int]int{500: 1, 501: 4} {
		client, tags := openLocal(t), make([]string, count)
		for i := range tags {
			tags[i] = fmt.Sprint("tag", i)
		}
		_, sink := startSink(t, func(f *feed.Feed) {
			feed.Tags(f, "rows", client, func(feed.Row) ([]string, error) { return tags, nil })
		})
		before := client.Stats().TagsInvalidated
		deliver(t, sink, feed.Row{})
		if got := int(client.Stats().TagsInvalidated - before); got != rounds*count {
			t.Errorf("%d tags caused %d invalidations, want %d rounds", count, got, rounds)
		}
	}
}

func TestBatch_TrackedCacheNeedsNoRule(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	var stored atomic.Int64
	rows, err := cache.New(w.client, "inner", cache.Single(func(context.Context, int) (int64, error) { return stored.Load(), nil }), cache.Policy{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	pages, err := cache.New(w.client, "outer", cache.Single(rows.Get), cache.Policy{TTL: time.Hour, TrackDependencies: true})
	if err != nil {
		t.Fatal(err)
	}
	_, sink := startSink(t, func(f *feed.Feed) {
		feed.Keys(f, "rows", rows, func(feed.Row) (int, error) { return 1, nil })
	})
	for want := range int64(3) {
		stored.Store(want)
		deliver(t, sink, feed.Row{})
		if got, err := pages.Get(t.Context(), 1); got != want || err != nil {
			t.Fatalf("Get = %d, %v; want %d", got, err, want)
		}
		redistest.Eventually(t, "the page is cached", func() bool {
			_, err := pages.GetCached(t.Context(), 1)
			return err == nil
		})
	}
}
