package feed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// stream adapts a function to feed.Source.
type stream func(ctx context.Context, to *feed.Sink) error

func (s stream) Stream(ctx context.Context, to *feed.Sink) error { return s(ctx, to) }

// world is a table and its cache, with a counting loader.
type world struct {
	client *cache.Client
	rows   *cache.Cache[int64, string]
	loads  atomic.Int64
	state  atomic.Int64 // the value of every row
	log    *redistest.Log
}

func newWorld(t *testing.T, server *redistest.Server) *world {
	return newWorldIn(t, server, server.Prefix(t))
}

// newWorldIn simulates a process. Processes in one namespace share Redis entries but not tables.
func newWorldIn(t *testing.T, server *redistest.Server, namespace string) *world {
	w := &world{log: new(redistest.Log)}
	config := cache.Config{Namespace: namespace, ReadBudget: time.Second, WriteBudget: 200 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)}
	var err error
	if w.client, err = cache.Open(server.Client(t), config); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.client.Close() })
	load := func(_ context.Context, id int64) (string, error) {
		w.loads.Add(1)
		return fmt.Sprint(id, " ", w.state.Load()), nil
	}
	tags := cache.Hooks[int64, string]{Tags: func(id int64, _ string) []string { return []string{fmt.Sprint("row:", id)} }}
	if w.rows, err = cache.New(w.client, "rows", cache.Single(load), cache.Policy{TTL: time.Hour}, tags); err != nil {
		t.Fatal(err)
	}
	return w
}

// change modifies all rows and resets the load counter.
func (w *world) change() {
	w.state.Add(1)
	w.loads.Store(0)
}

// stale returns the rows that are still served with their old value.
func (w *world) stale(t *testing.T, ids ...int64) (old []int64) {
	t.Helper()
	for _, id := range ids {
		got, err := w.rows.Get(t.Context(), id)
		if err != nil {
			t.Fatal(err)
		}
		if got != fmt.Sprint(id, " ", w.state.Load()) {
			old = append(old, id)
		}
	}
	return old
}

func (w *world) feed(t *testing.T, s stream) *feed.Feed {
	t.Helper()
	f, err := feed.New(s, feed.Config{Name: "test", Logger: slog.New(slog.NewTextHandler(w.log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func byID(r feed.Row) (int64, error) { return r.Int64("id") }

func row(id int64) feed.Row {
	return feed.NewRow([]string{"id", "name"}, [][]byte{[]byte(strconv.FormatInt(id, 10)), nil})
}

// once returns a source that delivers one batch and then waits.
func once(done chan<- error, fill func(*feed.Batch)) stream {
	return func(ctx context.Context, to *feed.Sink) error {
		to.Report(feed.Progress{Active: true})
		batch := to.Batch()
		fill(batch)
		done <- batch.Invalidate(ctx)
		<-ctx.Done()
		return ctx.Err()
	}
}

func TestBatch_InvalidatesAffectedEntries(t *testing.T) {
	for name, test := range map[string]struct {
		fill func(*feed.Batch)
		tags bool    // use a Tags rule instead of Keys
		old  []int64 // which of rows 1 to 3 stay stale
		log  string
	}{
		"a row":                        {fill: func(b *feed.Batch) { b.Row("t", row(1)); b.Row("t", row(1)) }, old: []int64{2, 3}},
		"another table":                {fill: func(b *feed.Batch) { b.Row("other", row(1)) }, old: []int64{1, 2, 3}},
		"tags":                         {tags: true, fill: func(b *feed.Batch) { b.Row("t", row(1)); b.Row("t", row(2)) }, old: []int64{3}},
		"all rows of a table":          {fill: func(b *feed.Batch) { b.All("a TRUNCATE", "t") }, log: "a TRUNCATE"},
		"all rows of another table":    {fill: func(b *feed.Batch) { b.All("a TRUNCATE", "other") }, old: []int64{1, 2, 3}},
		"all":                          {fill: func(b *feed.Batch) { b.All("a gap") }, log: "a gap"},
		"all tags":                     {tags: true, fill: func(b *feed.Batch) { b.All("a gap") }, log: "a gap"},
		"a row without its key column": {fill: func(b *feed.Batch) { b.Row("t", feed.NewRow([]string{"name"}, [][]byte{nil})) }, log: `no column \"id\"`},
		"a key that is no number":      {fill: func(b *feed.Batch) { b.Row("t", feed.NewRow([]string{"id"}, [][]byte{[]byte("x")})) }, log: `parsing \"...\": invalid syntax`},
		"a key that is NULL":           {fill: func(b *feed.Batch) { b.Row("t", feed.NewRow([]string{"id"}, [][]byte{nil})) }, log: "NULL or unavailable"},
		"more rows than fit": {log: "more than 100000", fill: func(b *feed.Batch) {
			for id := range int64(100_001) {
				b.Row("t", row(id+10))
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, redistest.Shared(t))
			w.stale(t, 1, 2, 3)
			w.change()
			done := make(chan error, 1)
			f := w.feed(t, once(done, test.fill))
			if test.tags {
				feed.Tags(f, "t", w.client, func(r feed.Row) ([]string, error) {
					id, err := r.Text("id")
					return []string{"row:" + id}, err
				})
			} else {
				feed.Keys(f, "t", w.rows, byID)
			}
			feedtest.Run(t, f)
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if old := w.stale(t, 1, 2, 3); fmt.Sprint(old) != fmt.Sprint(test.old) {
				t.Errorf("%v are old, want %v", old, test.old)
			}
			if whole := f.Stats().Whole; whole > 1 || whole == 1 != (test.log != "") {
				t.Errorf("%d full invalidations", whole)
			}
			if log := w.log.String(); !strings.Contains(log, test.log) || test.log == "" && log != "" {
				t.Errorf("log: %s", log)
			}
		})
	}
}

// TestBatch_CombinedOverflowIsReported checks that batches that exceed the limit together are counted and
// logged like one oversized batch.
func TestBatch_CombinedOverflowIsReported(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	w.stale(t, 1)
	w.change()
	done := make(chan error, 1)
	f := w.feed(t, func(ctx context.Context, to *feed.Sink) error {
		to.Report(feed.Progress{Active: true})
		all, more := to.Batch(), to.Batch()
		for id := range int64(60_000) {
			all.Row("t", row(10+id))
			more.Row("t", row(100_000+id))
		}
		all.Add(more)
		done <- all.Invalidate(ctx)
		<-ctx.Done()
		return ctx.Err()
	})
	feed.Keys(f, "t", w.rows, byID)
	feedtest.Run(t, f)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if old, whole, log := w.stale(t, 1), f.Stats().Whole, w.log.String(); len(old) > 0 || whole != 1 || !strings.Contains(log, "more than 100000") {
		t.Errorf("%v are stale, %d full invalidations, log: %s", old, whole, log)
	}
}

// A source may discard its changes only after Redis has confirmed their invalidation.
func TestBatch_WaitsForRedis(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	w := newWorld(t, server)
	other := newWorldIn(t, server, w.client.Config().Namespace)
	other.stale(t, 1)
	w.change()
	server.Pause(t)
	done, filled := make(chan error, 1), make(chan bool)
	f := w.feed(t, once(done, func(b *feed.Batch) { b.Row("t", row(1)); close(filled) }))
	feed.Keys(f, "t", w.rows, byID)
	feedtest.Run(t, f)
	<-filled
	select {
	case err := <-done:
		t.Fatalf("confirmed while Redis is down: %v", err)
	case <-time.After(time.Second):
	}
	server.Resume(t)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	other.state.Store(w.state.Load())
	feedtest.Eventually(t, "the other process has the new row", func() bool { return len(other.stale(t, 1)) == 0 })
}

func TestRun_ReportsInvalidConfiguration(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	never := stream(func(context.Context, *feed.Sink) error { t.Error("the source was asked"); return nil })
	for name, test := range map[string]struct {
		with func(*feed.Feed)
		want string
	}{
		"nothing":            {func(*feed.Feed) {}, "call Keys or Tags before Run"},
		"no table":           {func(f *feed.Feed) { feed.Keys(f, "", w.rows, byID) }, "the table is"},
		"no cache":           {func(f *feed.Feed) { feed.Keys[int64, string](f, "t", nil, byID) }, "both are required"},
		"no function":        {func(f *feed.Feed) { feed.Keys(f, "t", w.rows, nil) }, "both are required"},
		"no client":          {func(f *feed.Feed) { feed.Tags(f, "t", nil, nil) }, "both are required"},
		"one wrong of three": {func(f *feed.Feed) { feed.Keys(f, "t", w.rows, byID); feed.Tags(f, "t", w.client, nil) }, "both are required"},
	} {
		t.Run(name, func(t *testing.T) {
			f := w.feed(t, never)
			test.with(f)
			var wrong *cache.ConfigError
			if err := f.Run(t.Context()); !errors.As(err, &wrong) || !strings.Contains(err.Error(), test.want) || !strings.HasPrefix(err.Error(), "feed test: ") {
				t.Errorf("err = %v", err)
			}
		})
	}
	if _, err := feed.New(nil, feed.Config{}); err == nil || !strings.Contains(err.Error(), "the source") || !strings.Contains(err.Error(), "Config.Name") {
		t.Errorf("New: %v", err)
	}
}

func TestRun_RetriesAndReportsFailedSource(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	var calls atomic.Int64
	fixed := make(chan bool)
	f := w.feed(t, func(ctx context.Context, to *feed.Sink) error {
		switch calls.Add(1) {
		case 1:
			to.Report(feed.Progress{Active: true, Findings: []cache.Finding{{What: "of the source"}}})
			return fmt.Errorf("%w: later", feed.ErrSetup) // the setup worked before, so this is retried
		case 2, 3:
			return errors.New("down")
		}
		<-fixed
		to.Report(feed.Progress{Active: true, Lag: time.Minute, Findings: []cache.Finding{{What: "of the source"}}})
		<-ctx.Done()
		return ctx.Err()
	})
	feed.Keys(f, "t", w.rows, byID)
	feedtest.Run(t, f)
	check := func() string { return fmt.Sprint(w.client.Check(t.Context())) }
	feedtest.Eventually(t, "the problem is known", func() bool { return calls.Load() > 3 && strings.Contains(check(), "does not work: down") })
	if s := f.Stats(); s.Active || s.Problem == nil {
		t.Errorf("stats: %+v", s)
	}
	close(fixed)
	feedtest.Eventually(t, "it works", func() bool { return f.Stats().Problem == nil })
	if found := check(); !strings.Contains(found, "is 1m0s behind") || !strings.Contains(found, "of the source") {
		t.Errorf("found %s", found)
	}
	if log := w.log.String(); strings.Count(log, "the feed stopped") != 1 || strings.Count(log, "recovered") != 1 {
		t.Errorf("log: %s", log)
	}
	if err := f.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "already running") {
		t.Errorf("a second Run: %v", err)
	}
}

func TestRun_EndsOnSetupError(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	f := w.feed(t, func(context.Context, *feed.Sink) error { return fmt.Errorf("%w: set it up", feed.ErrSetup) })
	feed.Keys(f, "t", w.rows, byID)
	if err := f.Run(t.Context()); !errors.Is(err, feed.ErrSetup) {
		t.Errorf("err = %v", err)
	}
	if found := fmt.Sprint(w.client.Check(t.Context())); !strings.Contains(found, "set it up") {
		t.Errorf("found %s", found)
	}
}

func TestRun_EndsWhenCacheIsClosed(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	f := w.feed(t, func(ctx context.Context, to *feed.Sink) error {
		batch := to.Batch()
		batch.Row("t", row(1))
		return batch.Invalidate(ctx)
	})
	feed.Keys(f, "t", w.rows, byID)
	w.client.Close()
	if err := f.Run(t.Context()); !errors.Is(err, cache.ErrClosed) {
		t.Errorf("err = %v", err)
	}
}

func TestRun_LogsTheLastingCauseOfAnOutageOnce(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	var calls atomic.Int64
	f := w.feed(t, func(_ context.Context, to *feed.Sink) error {
		if calls.Add(1) == 1 {
			to.Report(feed.Progress{Active: true})
			return errors.New("connection closed")
		}
		return fmt.Errorf("%w: the log is off", feed.ErrSetup)
	})
	feed.Keys(f, "t", w.rows, byID)
	feedtest.Run(t, f)
	feedtest.Eventually(t, "several attempts fail", func() bool { return calls.Load() > 3 })
	if w.log.Count("connection closed") != 1 || w.log.Count("the log is off") != 1 {
		t.Errorf("log: %s", w.log)
	}
}

func TestRun_LogsRecoveryOnlyOnceRedisIsBack(t *testing.T) {
	for name, test := range map[string]struct {
		failure  error
		progress feed.Progress
	}{
		"caught up under load": {feed.ErrStalled, feed.Progress{CaughtUp: true, Lag: time.Second}},
		"no lag":               {cache.ErrUnavailable, feed.Progress{}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, redistest.Shared(t))
			calls, early := 0, make(chan int, 1)
			f := w.feed(t, func(ctx context.Context, to *feed.Sink) error {
				to.Report(feed.Progress{Active: true, Lag: 10 * time.Second})
				if calls++; calls < 3 {
					return fmt.Errorf("reading: %w", test.failure)
				}
				recoveries := w.log.Count("recovered")
				to.Report(test.progress)
				early <- recoveries
				<-ctx.Done()
				return ctx.Err()
			})
			feed.Keys(f, "t", w.rows, byID)
			feedtest.Run(t, f)
			if <-early != 0 || w.log.Count("the feed stopped") != 1 || w.log.Count("recovered") != 1 {
				t.Errorf("log: %s", w.log)
			}
		})
	}
}

// The server keeps the slot of a reader that hangs, so the source reconnects as a standby.
func TestRun_LogsRecoveryOnlyOnceTheLogIsRead(t *testing.T) {
	for name, progress := range map[string]feed.Progress{"by this instance": {Active: true, Lag: time.Minute}, "by another": {CaughtUp: true}} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, redistest.Shared(t))
			calls, early := 0, make(chan int, 1)
			f := w.feed(t, func(ctx context.Context, to *feed.Sink) error {
				calls++
				if calls == 1 {
					return errors.New("the server is silent")
				}
				to.Report(feed.Progress{})
				recoveries := w.log.Count("recovered")
				to.Report(progress)
				early <- recoveries
				<-ctx.Done()
				return ctx.Err()
			})
			feed.Keys(f, "t", w.rows, byID)
			feedtest.Run(t, f)
			if <-early != 0 || w.log.Count("recovered") != 1 {
				t.Errorf("log: %s", w.log)
			}
		})
	}
}
