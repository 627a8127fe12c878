package feed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

var errLogin = errors.New("password authentication failed")

// lapsing is a feed whose source reports what the test sets, and a row that changes without an invalidation.
type lapsing struct {
	t        *testing.T
	feed     *feed.Feed
	progress atomic.Pointer[feed.Progress] // nil while it cannot log in
	version  atomic.Int64                  // negative while the database is down
	loads    atomic.Int64
}

func newLapsing(t *testing.T) *lapsing {
	l := &lapsing{t: t}
	source := stream(func(ctx context.Context, to *feed.Sink) error {
		for p := l.progress.Load(); p != nil && ctx.Err() == nil; p = l.progress.Load() {
			to.Report(*p)
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
		return errLogin
	})
	var err error
	l.feed, err = feed.New(source, feed.Config{Name: "test", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (l *lapsing) load(context.Context, int64) (int64, error) {
	l.loads.Add(1)
	if l.version.Load() < 0 {
		return 0, errors.New("database is down")
	}
	return l.version.Load(), nil
}

func (l *lapsing) open(client *cache.Client, name string, load func(context.Context, int64) (int64, error), policy cache.Policy, hooks ...cache.Hooks[int64, int64]) *cache.Cache[int64, int64] {
	policy.TTL = time.Hour
	policy.LocalTTL = time.Hour
	c, err := cache.New(client, name, cache.Single(load), policy, hooks...)
	if err != nil {
		l.t.Fatal(err)
	}
	return c
}

func (l *lapsing) expect(when string, c *cache.Cache[int64, int64], want int64) {
	l.t.Helper()
	if got, err := c.Get(l.t.Context(), 1); got != want || err != nil {
		l.t.Errorf("%s: %s has version %d, %v; want %d", when, c.Name(), got, err, want)
	}
	synctest.Wait()
}

func TestLapse_EntriesAreReloadedUntilTheFeedHasCaughtUp(t *testing.T) {
	clients := map[string]func(*testing.T) *cache.Client{
		"Redis": func(t *testing.T) *cache.Client { return cachetest.NewRedis(t).Open(cache.Config{}) },
		"OpenLocal": func(t *testing.T) *cache.Client {
			client, _ := cache.OpenLocal(cache.Config{})
			t.Cleanup(func() { _ = client.Close() })
			return client
		},
	}
	for fault, progress := range map[string]*feed.Progress{
		"no login":         nil,
		"behind":           {Active: true, CaughtUp: true, Lag: time.Hour},
		"skipping a table": {Findings: []cache.Finding{{Severity: cache.SeverityError}}},
	} {
		for name, open := range clients {
			t.Run(fault+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testLapse(t, open(t), progress) })
			})
		}
	}
}

func testLapse(t *testing.T, client *cache.Client, progress *feed.Progress) {
	l := newLapsing(t)
	rows := l.open(client, "rows", l.load, cache.Policy{Fallback: cache.FallbackError, StaleTTL: time.Second})
	targets := []*cache.Cache[int64, int64]{
		l.open(client, "pages", rows.Get, cache.Policy{TrackDependencies: true}),
		rows,
		l.open(client, "lists", l.load, cache.Policy{}, cache.Hooks[int64, int64]{Tags: func(int64, int64) []string { return []string{"t"} }}),
		l.open(client, "objects", l.load, cache.Policy{LocalOnly: true}),
	}
	unrelated := l.open(client, "unrelated", l.load, cache.Policy{})
	feed.Keys(l.feed, "t", rows, byID)
	feed.Keys(l.feed, "t", targets[3], byID)
	feed.Tags(l.feed, "t", client, func(feed.Row) ([]string, error) { return []string{"t"}, nil })
	expectAll := func(when string, want int64) {
		t.Helper()
		for _, c := range targets {
			l.expect(when, c, want)
		}
		l.expect(when, unrelated, 0)
	}
	l.progress.Store(progress)
	feedtest.Run(t, l.feed)
	expectAll("at first", 0)

	l.version.Store(1)
	time.Sleep(14 * time.Second)
	expectAll("while it may be starting", 0)
	time.Sleep(2 * time.Second)
	expectAll("after 15 s", 1)
	l.version.Store(2)
	time.Sleep(4 * time.Second)
	expectAll("within DegradedTTL", 1)
	time.Sleep(time.Second)
	expectAll("after DegradedTTL", 2)

	l.version.Store(-1)
	time.Sleep(time.Minute)
	if r, err := rows.GetResult(t.Context(), 1); r.Value != 2 || !r.Stale || err != nil {
		t.Errorf("while the database is down: %+v, %v", r, err)
	}

	l.version.Store(3)
	time.Sleep(time.Minute)
	expectAll("when it is back", 3)
	l.progress.Store(&feed.Progress{CaughtUp: true})
	l.version.Store(4)
	time.Sleep(time.Minute)
	expectAll("after the recovery", 3)
}

// During a deploy, the reader may lack the rules of this instance for minutes.
func TestLapse_StandingByDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLapsing(t)
		rows := l.open(cachetest.NewRedis(t).Open(cache.Config{}), "rows", l.load, cache.Policy{})
		feed.Keys(l.feed, "t", rows, byID)
		l.progress.Store(&feed.Progress{Lag: 2 * time.Second, Hazards: []cache.Finding{{Severity: cache.SeverityError}}})
		feedtest.Run(t, l.feed)
		l.expect("at first", rows, 0)
		l.version.Store(1)
		time.Sleep(10 * time.Minute)
		l.expect("later", rows, 0)
	})
}

func TestLapse_OfAnInvalidFeedEndsWithItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLapsing(t)
		rows := l.open(cachetest.NewRedis(t).Open(cache.Config{}), "rows", l.load, cache.Policy{})
		invalid := newLapsing(t).feed
		feed.Keys(invalid, "t", rows, byID)
		feed.Keys(invalid, "", rows, byID)
		if err := invalid.Run(t.Context()); err == nil {
			t.Fatal("the feed has run")
		}
		l.expect("at first", rows, 0)
		l.version.Store(1)
		time.Sleep(5 * time.Second)
		l.expect("without a feed", rows, 1)

		feed.Keys(l.feed, "t", rows, byID)
		l.progress.Store(&feed.Progress{CaughtUp: true})
		feedtest.Run(t, l.feed)
		l.version.Store(2)
		time.Sleep(time.Minute)
		l.expect("with its successor", rows, 1)
	})
}

// A program may only log the error of Run. The processes still share their loads through Redis.
func TestLapse_BeginsWhenRunFails(t *testing.T) {
	server, l := redistest.Shared(t), newLapsing(t)
	config := cache.Config{Namespace: server.Prefix(t), ReadBudget: time.Minute, WriteBudget: time.Minute, DegradedTTL: 50 * time.Millisecond}
	open := func() *cache.Cache[int64, int64] {
		client, err := cache.Open(server.Client(t), config)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = client.Close() })
		return l.open(client, "rows", l.load, cache.Policy{})
	}
	hasVersion := func(c *cache.Cache[int64, int64], want int64) func() bool {
		return func() bool {
			r, err := c.GetResult(cache.Consistent(t.Context()), 1)
			return err == nil && r.Value == want && r.Tier == cache.TierRedis
		}
	}
	rows, withoutFeed := open(), open()
	redistest.Eventually(t, "the row is cached", hasVersion(rows, 0))

	refused := stream(func(context.Context, *feed.Sink) error { return fmt.Errorf("%w: %w", feed.ErrSetup, errLogin) })
	f, _ := feed.New(refused, feed.Config{Name: "test", Logger: slog.New(slog.DiscardHandler)})
	feed.Keys(f, "t", rows, byID)
	if err := f.Run(t.Context()); !errors.Is(err, errLogin) {
		t.Fatal(err)
	}
	l.version.Store(1)
	redistest.Eventually(t, "the row is reloaded", func() bool { got, _ := rows.Get(t.Context(), 1); return got == 1 })
	redistest.Eventually(t, "Redis has the new row", hasVersion(withoutFeed, 1))
}
