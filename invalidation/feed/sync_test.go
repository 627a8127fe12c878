package feed_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// follower is an instance with a feed of a fake log.
type follower struct {
	*feed.Feed
	client *cache.Client
	stop   func()
}

func follow(t *testing.T, redis *cachetest.Redis, log *fakelog.Log, tables ...string) follower {
	f := follower{Feed: log.Feed(t), client: redis.Open(cache.Config{})}
	for _, table := range tables {
		feed.Tags(f.Feed, table, f.client, oneTag)
	}
	f.stop = feedtest.Run(t, f)
	synctest.Wait()
	return f
}

func TestSync_WaitsForTheReaderWithoutPacingOrPolling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		redis, log := cachetest.NewRedis(t), new(fakelog.Log)
		reader := follow(t, redis, log, "rows", "others")
		standby := follow(t, redis, log, "rows")
		began := time.Now()
		for n := range uint64(40) {
			log.Commit("rows", nil, fakelog.Row{"id": "1"})
			must(t, []follower{reader, standby}[n%2].Sync(t.Context()))
			if got := reader.client.Stats().TagsInvalidated; got != n+1 {
				t.Fatalf("Sync returned after %d of %d invalidations", got, n+1)
			}
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the calls waited for timers for %v", waited)
		}
	})
}

func TestSync_IgnoresAReaderThatLacksARule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		redis, log := cachetest.NewRedis(t), new(fakelog.Log)
		old := follow(t, redis, log, "rows")
		next := follow(t, redis, log, "rows", "others")
		if err := next.Sync(t.Context()); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}

		// The first request reaches no reader that can answer it.
		time.AfterFunc(time.Second, old.stop)
		must(t, next.Sync(t.Context()))
	})
}

func TestSync_FailsUnlessTheFeedCanCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		redis, log := cachetest.NewRedis(t), new(fakelog.Log)
		if err := log.Feed(t).Sync(t.Context()); err == nil {
			t.Error("a feed that is not running has succeeded")
		}
		withoutEnd, _ := startSink(t, func(f *feed.Feed) { feed.Tags(f, "rows", openLocal(t), oneTag) })
		if err := withoutEnd.Sync(t.Context()); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("without a Log: %v", err)
		}

		f := follow(t, redis, log, "rows")
		log.Freeze(true)
		log.Commit("rows", nil, fakelog.Row{"id": "1"})
		if err := f.Sync(t.Context()); !errors.Is(err, context.DeadlineExceeded) || f.Stats().Current {
			t.Errorf("frozen: %v, %+v", err, f.Stats())
		}
		log.Freeze(false)
		must(t, f.Sync(t.Context()))
		feedtest.Eventually(t, "the feed is current", func() bool { return f.Stats().Current })

		broken := errors.New("broken")
		log.Fail(broken)
		if err := f.Sync(t.Context()); !errors.Is(err, broken) {
			t.Errorf("broken: %v", err)
		}
		if synctest.Wait(); f.Stats().Current {
			t.Error("a broken feed is current")
		}
	})
}

func TestQueue_ConfirmsAPositionThatArrivesWhileItIsBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, sink := startSink(t, func(f *feed.Feed) { feed.Tags(f, "rows", openLocal(t), oneTag) })
		visible := make(chan struct{})
		q := feed.NewQueue(sink, 0, func(context.Context, []int) ([]int, error) {
			<-visible
			return nil, nil
		})
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() { q.Run(t.Context()) })

		batch := sink.Batch()
		batch.Row("rows", row(1))
		must(t, q.Add(t.Context(), batch, 1, 1))
		synctest.Wait()
		q.Advance(2)
		early := q.Confirmed()
		close(visible)
		if synctest.Wait(); early != 0 || q.Confirmed() != 2 {
			t.Errorf("confirmed %d while busy, and then %d", early, q.Confirmed())
		}
	})
}
