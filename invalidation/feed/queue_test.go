package feed_test

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// With a slow synchronous replica and steady writes, the latest commit is never visible yet.
func TestQueue_AdvancesWhileSomeCommitIsAlwaysInvisible(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	_, sink := startSink(t, func(f *feed.Feed) { feed.Keys(f, "rows", w.rows, byID) })
	var visible atomic.Uint64
	q := feed.NewQueue(sink, 0, func(_ context.Context, ids []uint64) ([]uint64, error) {
		return slices.DeleteFunc(ids, func(id uint64) bool { return id <= visible.Load() }), nil
	})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { q.Run(t.Context()) })
	for id := uint64(1); id <= 5; id++ {
		invalidated := w.rows.Stats().Invalidated
		batch := sink.Batch()
		batch.Row("rows", row(int64(id)))
		if err := q.Add(t.Context(), batch, id, id); err != nil {
			t.Fatal(err)
		}
		redistest.Eventually(t, "the queue takes the commit", func() bool { return w.rows.Stats().Invalidated > invalidated })
		visible.Store(id - 1)
		redistest.Eventually(t, "the previous commit is confirmed", func() bool { return q.Confirmed() == id-1 })
	}
}

func TestQueue_BoundsVisibilityChecksByTime(t *testing.T) {
	for name, delay := range map[string]time.Duration{"visible at once": 0, "visible later": 300 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := openLocal(t)
				_, sink := startSink(t, func(f *feed.Feed) {
					feed.Tags(f, "rows", client, func(feed.Row) ([]string, error) { return []string{"tag"}, nil })
				})
				var checks atomic.Int64
				q := feed.NewQueue(sink, 0, func(_ context.Context, commits []time.Time) ([]time.Time, error) {
					checks.Add(1)
					return slices.DeleteFunc(commits, func(at time.Time) bool { return time.Since(at) >= delay }), nil
				})
				var running sync.WaitGroup
				t.Cleanup(running.Wait)
				running.Go(func() { q.Run(t.Context()) })

				const writes = 2000
				for position := range uint64(writes) {
					batch := sink.Batch()
					batch.Row("rows", row(1))
					must(t, q.Add(t.Context(), batch, position+1, time.Now()))
					if synctest.Wait(); position == 0 && delay == 0 && q.Confirmed() != 1 {
						t.Error("the first write was delayed")
					}
					time.Sleep(time.Millisecond)
				}
				const burst, perSecond = 5, 20
				if n := checks.Load(); n > burst+2*perSecond {
					t.Errorf("%d checks in two seconds", n)
				}
				time.Sleep(2*delay + 51*time.Millisecond)
				if got := q.Confirmed(); got != writes {
					t.Errorf("%d writes are confirmed, want %d", got, writes)
				}
			})
		})
	}
}

// pacedStream is a source with visibility checks every 10 ms.
type pacedStream struct{ stream }

func (pacedStream) CheckInterval() feedhook.CheckInterval {
	return feedhook.CheckInterval(10 * time.Millisecond)
}

func TestQueue_ChecksAtThePaceOfItsSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checks atomic.Int64
		queues := make(chan *feed.Queue[int])
		var batch func() *feed.Batch
		f, err := feed.New(pacedStream{func(ctx context.Context, sink *feed.Sink) error {
			q := feed.NewQueue(sink, 0, func(context.Context, []int) ([]int, error) {
				checks.Add(1)
				return nil, nil
			})
			batch = sink.Batch
			queues <- q
			return q.Run(ctx)
		}}, feed.Config{Name: "test", Logger: slog.New(slog.DiscardHandler)})
		must(t, err)
		feed.Tags(f, "rows", openLocal(t), func(feed.Row) ([]string, error) { return []string{"tag"}, nil })
		feedtest.Run(t, f)
		q := <-queues

		for position := uint64(1); position <= 1000; position++ {
			changes := batch()
			changes.Row("rows", row(1))
			must(t, q.Add(t.Context(), changes, position, 1))
			synctest.Wait()
			if behind := position - q.Confirmed(); behind > 10 {
				t.Fatalf("the write at %d ms is still waiting after %d ms", q.Confirmed(), behind)
			}
			time.Sleep(time.Millisecond)
		}
		const burst, perSecond = 5, 100
		if n := checks.Load(); n > burst+perSecond {
			t.Errorf("%d checks in one second", n)
		}
	})
}

func TestBacklog_DatesTheOldestUnprocessedChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b feed.Backlog[int]
		began := time.Now()
		observe := func(end, processed int, want time.Duration) {
			t.Helper()
			if got := b.Observe(end, func(end int) bool { return end <= processed }); got != want*time.Second {
				t.Fatalf("end %d, processed %d: lag %v, want %d s", end, processed, got, want)
			}
			time.Sleep(time.Second)
		}
		for n := range 1000 { // more than the samples that are kept
			observe(100+n, 99, time.Duration(n))
		}
		if b.CaughtUp(began) {
			t.Error("caught up without progress")
		}
		observe(5, 5, 0) // a new log
		observe(6, 5, 1)
		observe(7, 6, 1)
		if !b.CaughtUp(began) || b.CaughtUp(time.Now()) {
			t.Error("CaughtUp does not compare the time")
		}
	})
}
