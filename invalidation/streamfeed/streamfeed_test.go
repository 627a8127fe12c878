package streamfeed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/streamfeed"
)

// process caches a table whose rows all hold the same number. Processes of one world share the table.
type process struct {
	client *cache.Client
	rows   *cache.Cache[int64, int64]
}

type world struct {
	server *redistest.Server // stores the stream
	rdb    redis.UniversalClient
	caches *redistest.Server
	stream string
	number atomic.Int64
}

func newWorld(t *testing.T, server *redistest.Server) *world {
	return &world{server: server, rdb: server.Client(t), caches: redistest.Shared(t), stream: server.Prefix(t) + "changes"}
}

func (w *world) process(t *testing.T) *process {
	t.Helper()
	client, err := cache.Open(w.caches.Client(t), cache.Config{Namespace: w.stream, ReadBudget: time.Second, WriteBudget: time.Second, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	rows, err := cache.New(client, "rows", cache.Single(func(context.Context, int64) (int64, error) { return w.number.Load(), nil }), cache.Policy{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	return &process{client, rows}
}

// run starts a feed. stop cancels it and waits for it to return.
func (w *world) run(t *testing.T, p *process) (f *feed.Feed, stop func()) {
	t.Helper()
	f, err := streamfeed.New(w.rdb, streamfeed.Config{Stream: w.stream, Group: "shop", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	feed.Keys(f, "t", p.rows, func(r feed.Row) (int64, error) { return r.Int64("id") })
	return f, feedtest.Run(t, f)
}

func (w *world) add(t *testing.T, ids ...int64) {
	t.Helper()
	var changes []streamfeed.Change
	for _, id := range ids {
		changes = append(changes, streamfeed.Change{Table: "t", Row: map[string]string{"id": fmt.Sprint(id)}})
	}
	if err := streamfeed.Add(t.Context(), w.rdb, w.stream, 0, changes...); err != nil {
		t.Fatal(err)
	}
}

func (p *process) get(t *testing.T, id int64) int64 {
	t.Helper()
	n, err := p.rows.Get(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// settled waits until the only running feed has handled its initial gap and read an entry.
func (w *world) settled(t *testing.T, f *feed.Feed) {
	t.Helper()
	feedtest.Eventually(t, "the gap is handled", func() bool { return f.Stats().Whole > 0 })
	feedtest.Eventually(t, "an entry arrives", func() bool {
		w.add(t, -1)
		return f.Stats().Rows > 0
	})
}

func TestRun_DeliversChanges(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	a, b := w.process(t), w.process(t)
	f, _ := w.run(t, a)
	g, _ := w.run(t, b)
	feedtest.Eventually(t, "the group has begun", func() bool { return f.Stats().Whole+g.Stats().Whole > 0 })
	for n := range int64(50) {
		for id := range int64(3) {
			a.get(t, id)
			b.get(t, id)
		}
		w.number.Store(n + 1)
		w.add(t, 0, 1, 2, 2)
		for id := range int64(3) {
			feedtest.Eventually(t, "both have the new row", func() bool { return a.get(t, id) == n+1 && b.get(t, id) == n+1 })
		}
	}
	if s, r := f.Stats(), g.Stats(); s.Rows+r.Rows != 200 || s.Rows == 0 || r.Rows == 0 {
		t.Errorf("%d and %d rows, want 200 in all, some for each", s.Rows, r.Rows)
	}
}

// TestGap_InvalidatesAll checks that the whole cache is invalidated whenever stream entries may be missing.
func TestGap_InvalidatesAll(t *testing.T) {
	redistest.Slow(t)
	for name, lose := range map[string]func(t *testing.T, w *world){
		"trimmed": func(t *testing.T, w *world) {
			w.add(t, 1, 2, 3)
			mustDo(t, w.rdb.XTrimMaxLen(t.Context(), w.stream, 1).Err())
		},
		"trimmed, the last": func(t *testing.T, w *world) {
			w.add(t, 1)
			mustDo(t, w.rdb.XTrimMaxLen(t.Context(), w.stream, 0).Err())
		},
		"one is deleted": func(t *testing.T, w *world) {
			w.add(t, 1, 2)
			last, err := w.rdb.XRevRangeN(t.Context(), w.stream, "+", "-", 2).Result()
			mustDo(t, err)
			mustDo(t, w.rdb.XDel(t.Context(), w.stream, last[1].ID).Err())
		},
		"the stream is deleted": func(t *testing.T, w *world) {
			w.add(t, 1)
			mustDo(t, w.rdb.Del(t.Context(), w.stream).Err())
		},
		"the server has lost it": func(t *testing.T, w *world) {
			w.server.Kill(t)
			w.server.StartAgain(t)
		},
		"an entry without a table": func(t *testing.T, w *world) {
			mustDo(t, w.rdb.XAdd(t.Context(), &redis.XAddArgs{Stream: w.stream, Values: []string{"id", "7"}}).Err())
		},
		"all rows": func(t *testing.T, w *world) {
			mustDo(t, streamfeed.Add(t.Context(), w.rdb, w.stream, 0, streamfeed.Change{Table: "t"}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, redistest.Start(t))
			p := w.process(t)
			f, stop := w.run(t, p)
			w.settled(t, f)
			feedtest.Eventually(t, "the last acknowledgment", func() bool { // the removal of a pending entry is a gap of another kind
				groups, err := w.rdb.XInfoGroups(t.Context(), w.stream).Result()
				mustDo(t, err)
				last, err := w.rdb.XRevRangeN(t.Context(), w.stream, "+", "-", 1).Result()
				mustDo(t, err)
				return groups[0].Pending == 0 && groups[0].LastDeliveredID == last[0].ID
			})
			stop()
			p.get(t, 1)
			w.number.Store(1)
			lose(t, w)
			f, stop = w.run(t, p)
			feedtest.Eventually(t, "the new row is there", func() bool { return p.get(t, 1) == 1 })
			w.settled(t, f)
			stop()
			f, _ = w.run(t, p)
			w.number.Store(2)
			w.add(t, 1)
			feedtest.Eventually(t, "the next change arrives", func() bool { return p.get(t, 1) == 2 })
			if n := f.Stats().Whole; n != 0 {
				t.Errorf("%d full invalidations without a gap", n)
			}
		})
	}
}

// readAndDie reads all entries like a worker that dies before acknowledging them. It returns the groups.
func (w *world) readAndDie(t *testing.T) []redis.XInfoGroup {
	t.Helper()
	groups, err := w.rdb.XInfoGroups(t.Context(), w.stream).Result()
	mustDo(t, err)
	for _, g := range groups {
		if strings.HasSuffix(g.Name, ":wake") {
			continue
		}
		consumers, err := w.rdb.XInfoConsumers(t.Context(), w.stream, g.Name).Result()
		mustDo(t, err)
		read, err := w.rdb.XReadGroup(t.Context(), &redis.XReadGroupArgs{Group: g.Name, Consumer: consumers[0].Name, Streams: []string{w.stream, ">"}}).Result()
		if err != nil || len(read[0].Messages) == 0 {
			t.Fatalf("%v, %v", read, err)
		}
	}
	return groups
}

// An entry that a dead worker had read is trimmed, and the worker that detects this dies too.
func TestGap_SurvivesCrashOfDetectingWorker(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t, redistest.Start(t))
	p := w.process(t)
	f, stop := w.run(t, p)
	w.settled(t, f)
	stop()
	p.get(t, 1)
	w.number.Store(1)
	w.add(t, 1)
	w.readAndDie(t)
	mustDo(t, w.rdb.XTrimMaxLen(t.Context(), w.stream, 0).Err())

	proxy := redistest.NewProxy(t, w.caches.Addr())
	rdb := redis.NewClient(&redis.Options{Addr: proxy.Addr()})
	defer rdb.Close()
	client, err := cache.Open(rdb, cache.Config{Namespace: w.stream, Logger: slog.New(slog.DiscardHandler)})
	mustDo(t, err)
	rows, err := cache.New(client, "rows", cache.Single(func(context.Context, int64) (int64, error) { return 0, nil }), cache.Policy{TTL: time.Hour})
	mustDo(t, err)
	proxy.BlackHole()
	g, stop := w.run(t, &process{client, rows})
	feedtest.Eventually(t, "the second worker knows of the gap", func() bool { return g.Stats().Whole > 0 })
	stop() // before Redis has confirmed its InvalidateAll
	_ = client.Close()
	w.run(t, p)
	feedtest.Eventually(t, "the new row is there", func() bool { return p.get(t, 1) == 1 })
}

func TestRun_ClaimsEntriesOfDeadWorker_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t, redistest.Shared(t))
	p := w.process(t)
	f, stop := w.run(t, p)
	w.settled(t, f)
	stop()
	p.get(t, 1)
	w.number.Store(1)
	w.add(t, 1)
	groups := w.readAndDie(t)
	f, _ = w.run(t, p)
	feedtest.Eventually(t, "all is invalidated, though changes keep coming", func() bool { w.add(t, 2); return f.Stats().CaughtUp })
	if p.get(t, 1) != 1 {
		t.Error("the feed has caught up, and an old row is left")
	}
	if s := f.Stats(); s.Whole != 0 {
		t.Errorf("stats: %+v", s)
	}
	feedtest.Eventually(t, "it is acknowledged", func() bool {
		pending := 0
		for _, g := range groups {
			all, err := w.rdb.XPending(t.Context(), w.stream, g.Name).Result()
			mustDo(t, err)
			pending += int(all.Count)
		}
		return pending == 0
	})
}

func TestInput_IsValidated(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	var wrong *cache.ConfigError
	if _, err := streamfeed.New(nil, streamfeed.Config{}); !errors.As(err, &wrong) || !strings.Contains(err.Error(), "Config.Stream") || !strings.Contains(err.Error(), "Config.Group") {
		t.Errorf("New: %v", err)
	}
	if err := streamfeed.Add(t.Context(), w.rdb, w.stream, 0, streamfeed.Change{}); !errors.As(err, &wrong) {
		t.Errorf("Add: %v", err)
	}
	if err := streamfeed.Add(t.Context(), w.rdb, w.stream, 0); err != nil {
		t.Errorf("Add without changes: %v", err)
	}
	mustDo(t, w.rdb.Set(t.Context(), w.stream, "a text", 0).Err())
	if err := streamfeed.Add(t.Context(), w.rdb, w.stream, 0, streamfeed.Change{Table: "t"}); err == nil {
		t.Error("Add to a text")
	}
	p := w.process(t)
	f, err := streamfeed.New(w.rdb, streamfeed.Config{Stream: w.stream, Group: "shop", Logger: slog.New(slog.DiscardHandler)})
	mustDo(t, err)
	feed.Keys(f, "t", p.rows, func(r feed.Row) (int64, error) { return r.Int64("id") })
	if err := f.Run(t.Context()); !errors.Is(err, feed.ErrSetup) || !strings.Contains(err.Error(), "is not a stream") {
		t.Errorf("Run: %v", err)
	}
}

func mustDo(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestLag_GrowsAcrossReconnects(t *testing.T) {
	redistest.Slow(t)
	w := newWorld(t, redistest.Start(t))
	f, _ := w.run(t, w.process(t))
	w.settled(t, f)
	if err := w.rdb.Do(t.Context(), "ACL", "SETUSER", "default", "-xack").Err(); err != nil {
		t.Fatal(err)
	}
	w.add(t, 1)
	feedtest.Eventually(t, "the feed fails", func() bool { return f.Stats().Problem != nil })
	feedtest.Eventually(t, "the next connection reports the lag", func() bool { s := f.Stats(); return s.Problem == nil && s.Lag > time.Second })
}
