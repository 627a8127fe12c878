package feed_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

func TestSuspend_StopsEveryPathToAStaleRow(t *testing.T) {
	client := openLocal(t)
	var version atomic.Int64
	load := func(context.Context, int64) (int64, error) { return version.Load(), nil }
	newCache := func(name string, load func(context.Context, int64) (int64, error), policy cache.Policy, hooks ...cache.Hooks[int64, int64]) *cache.Cache[int64, int64] {
		policy.TTL = time.Hour
		c, err := cache.New(client, name, cache.Single(load), policy, hooks...)
		must(t, err)
		return c
	}
	tags := cache.Hooks[int64, int64]{Tags: func(int64, int64) []string { return []string{"tag"} }}
	rows := newCache("rows", load, cache.Policy{})
	unrelated := newCache("unrelated", load, cache.Policy{})
	affected := []*cache.Cache[int64, int64]{rows, newCache("lists", load, cache.Policy{}, tags), newCache("pages", rows.Get, cache.Policy{TrackDependencies: true})}
	_, sink := startSink(t, func(f *feed.Feed) {
		feed.Keys(f, "rows", rows, byID)
		feed.Tags(f, "rows", client, func(feed.Row) ([]string, error) { return nil, nil })
	})
	expect := func(when string, want int64, caches ...*cache.Cache[int64, int64]) {
		t.Helper()
		for _, c := range caches {
			if got, err := c.Get(t.Context(), 1); got != want || err != nil {
				t.Errorf("%s: %s = %d, %v; want %d", when, c.Name(), got, err, want)
			}
		}
	}
	reported := func() bool {
		sink.Report(feed.Progress{})
		return strings.Contains(fmt.Sprint(client.Check(t.Context())), "another process reads the feed test")
	}
	expect("at the start", 0, append(affected, unrelated)...)

	sink.Suspend()
	affected = append(affected, newCache("later lists", load, cache.Policy{}, tags))
	must(t, rows.SetMode(cache.ModeOn))
	for range 2 {
		expect("while suspended", version.Add(1), affected...)
	}
	expect("while suspended", 0, unrelated)
	if !reported() || rows.Mode() != cache.ModeOn {
		t.Errorf("mode = %s, findings = %v", rows.Mode(), client.Check(t.Context()))
	}

	must(t, rows.Set(t.Context(), 1, -1))
	sink.Resume()
	expect("after resuming", 2, affected...)
	version.Add(1)
	expect("from the cache", 2, affected...)
	if reported() {
		t.Error("the finding remains")
	}
}

func TestResume_KeepsTheModeThatWasSetMeanwhile(t *testing.T) {
	rows, err := cache.New[int64, string](openLocal(t), "rows", nil, cache.Policy{TTL: time.Hour})
	must(t, err)
	_, sink := startSink(t, func(f *feed.Feed) { feed.Keys(f, "rows", rows, byID) })
	sink.Suspend()
	must(t, rows.SetMode(cache.ModeOff))
	sink.Resume()
	must(t, rows.Set(t.Context(), 1, "value"))
	if _, err := rows.Get(t.Context(), 1); !errors.Is(err, cache.ErrNotCached) {
		t.Errorf("Get = %v, want ErrNotCached", err)
	}
}

// A miss would allow what the cache denies.
func TestSuspend_MakesAnAuthoritativeCacheUnavailable(t *testing.T) {
	bans, err := cache.New[int64, bool](openLocal(t), "bans", nil, cache.Denying(time.Hour))
	must(t, err)
	_, sink := startSink(t, func(f *feed.Feed) { feed.Keys(f, "bans", bans, byID) })
	sink.Suspend()
	if _, err := bans.Get(t.Context(), 1); !errors.Is(err, cache.ErrUnavailable) {
		t.Errorf("Get = %v, want ErrUnavailable", err)
	}
}

func TestSuspend_SparesClientsWithRedis(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	_, sink := startSink(t, func(f *feed.Feed) { feed.Keys(f, "rows", w.rows, byID) })
	must(t, w.rows.Set(t.Context(), 1, "stored"))
	sink.Suspend()
	sink.Report(feed.Progress{})
	got, err := w.rows.Get(t.Context(), 1)
	if found := fmt.Sprint(w.client.Check(t.Context())); got != "stored" || strings.Contains(found, "another process") {
		t.Errorf("Get = %q, %v; findings: %s", got, err, found)
	}
}

// Otherwise a process without Redis could consume the changes for those with it.
func TestGroup_DiffersWithoutRedis(t *testing.T) {
	shared := sinkOf(t, openAt(t, redistest.Shared(t).Addr()))
	if group := sinkOf(t, openLocal(t)).Group("shop"); group == shared.Group("shop") {
		t.Errorf("both use the group %s", group)
	}
}
