package feed_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// startSink runs a feed with the given rules and returns its sink.
func startSink(t *testing.T, rules func(*feed.Feed)) (*feed.Feed, *feed.Sink) {
	sinks := make(chan *feed.Sink)
	f, err := feed.New(stream(func(ctx context.Context, sink *feed.Sink) error {
		sinks <- sink
		<-ctx.Done()
		return nil
	}), feed.Config{Name: "test", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	rules(f)
	feedtest.Run(t, f)
	return f, <-sinks
}

func deliver(t *testing.T, sink *feed.Sink, row feed.Row) {
	t.Helper()
	batch := sink.Batch()
	batch.Row("rows", row)
	if err := batch.Invalidate(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestBatch_KeysBeforeTags(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	var tagsAtKey []uint64
	rows, err := cache.New(w.client, "observed", cache.Single(w.rows.Get), cache.Policy{TTL: time.Hour}, cache.Hooks[int64, string]{
		Key: func(dst []byte, _ int64) ([]byte, error) {
			tagsAtKey = append(tagsAtKey, w.client.Stats().TagsInvalidated)
			return append(dst, 'k'), nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	_, sink := startSink(t, func(f *feed.Feed) {
		feed.Tags(f, "rows", w.client, func(feed.Row) ([]string, error) { return []string{"list"}, nil })
		feed.Keys(f, "rows", rows, func(feed.Row) (int64, error) { return 1, nil })
	})
	for range 50 {
		before := w.client.Stats().TagsInvalidated
		tagsAtKey = nil
		deliver(t, sink, feed.Row{})
		if order := append(slices.Compact(tagsAtKey), w.client.Stats().TagsInvalidated); !slices.Equal(order, []uint64{before, before + 1, before + 2}) {
			t.Fatalf("tag counts %v after %d, want the order key, tag, key, tag", order, before)
		}
	}
}

func TestKeys_ErrSkipIgnoresOnlyNullRows(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	f, sink := startSink(t, func(f *feed.Feed) {
		feed.Keys(f, "rows", w.rows, func(r feed.Row) (int64, error) {
			if _, ok := r.Lookup("badge"); !ok {
				return 0, feed.ErrSkip
			}
			return r.Int64("badge")
		})
	})
	null := feed.NewRow([]string{"id", "badge"}, [][]byte{[]byte("1"), nil})
	// Only the first row is known to be NULL. Each of the others invalidates the cache.
	for n, row := range []feed.Row{null, null.Updated([]string{"id"}), {}, {}, {}} {
		deliver(t, sink, row)
		reported := strings.Contains(fmt.Sprint(w.client.Check(t.Context())), "repeatedly invalidates")
		if got := f.Stats().Whole; got != uint64(n) || reported != (n == 4) {
			t.Errorf("row %d: %d whole-cache invalidations, reported: %v", n, got, reported)
		}
	}
}

// idleSource closes its channel once it runs.
type idleSource chan struct{}

func (started idleSource) Stream(ctx context.Context, to *feed.Sink) error {
	to.Report(feed.Progress{CaughtUp: true})
	close(started)
	<-ctx.Done()
	return ctx.Err()
}

func TestRun_RefusesALateRule(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	byID := func(r feed.Row) (int64, error) { return r.Int64("id") }
	for want, add := range map[string]func(*feed.Feed){
		"Keys or Tags of rows": func(f *feed.Feed) { feed.Keys(f, "rows", w.rows, byID) },
		"Keys or Tags of lists": func(f *feed.Feed) {
			feed.Tags(f, "lists", w.client, func(feed.Row) ([]string, error) { return nil, nil })
		},
		"without a cache or a function": func(f *feed.Feed) { feed.Keys(f, "rows", w.rows, nil) },
	} {
		started := make(idleSource)
		f, err := feed.New(started, feed.Config{Name: "shop", Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		feed.Keys(f, "rows", w.rows, byID)
		ended := make(chan error)
		go func() { ended <- f.Run(t.Context()) }()
		<-started
		add(f)
		if err := <-ended; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Run = %v, want %q", err, want)
		}
		if found := fmt.Sprint(w.client.Check(t.Context())); !strings.Contains(found, want) {
			t.Errorf("Check = %s", found)
		}
	}
}

// Otherwise the previous release would keep consuming changes without invalidating the new rule's tags.
func TestTargets_CountRulesForTheSameTags(t *testing.T) {
	client, groups := openLocal(t), map[string]bool{}
	for rules := 1; rules <= 3; rules++ {
		_, sink := startSink(t, func(f *feed.Feed) {
			for range rules {
				feed.Tags(f, "rows", client, func(feed.Row) ([]string, error) { return nil, nil })
			}
		})
		if groups[sink.Group("shop")] = true; len(sink.Targets()) != rules || len(groups) != rules {
			t.Errorf("%d rules have the targets %q and %d groups", rules, sink.Targets(), len(groups))
		}
	}
}

// TestKeys_AreNormalized checks that a rule which returns the database's spelling reaches the entry of a reader's.
func TestKeys_AreNormalized(t *testing.T) {
	w, stored := newWorld(t, redistest.Shared(t)), "old"
	load := func(context.Context, string) (string, error) { return stored, nil }
	rows, err := cache.New(w.client, "spelled", cache.Single(load), cache.Policy{TTL: time.Hour}, cache.Hooks[string, string]{Normalize: strings.ToLower})
	if err != nil {
		t.Fatal(err)
	}
	_, sink := startSink(t, func(f *feed.Feed) {
		feed.Keys(f, "rows", rows, func(feed.Row) (string, error) { return "Ada", nil })
	})
	for _, stored = range []string{"old", "new"} {
		deliver(t, sink, feed.Row{})
		if got, err := rows.Get(t.Context(), "ADA"); got != stored {
			t.Errorf("got %q, %v; want %q", got, err, stored)
		}
	}
}
