package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/streamfeed"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

var silent = slog.New(slog.DiscardHandler)

const taggedSuffix = "-tagged"

// service is two instances that share a cache.
type service struct {
	writer, reader *cache.Cache[int, int]
	clients        []*cache.Client
}

// budget returns the timeout of one call to Redis. The packages accept none above ten seconds.
func (d *doctor) budget() time.Duration { return min(d.timeout, 10*time.Second) }

func (d *doctor) openService() (*service, error) {
	s := new(service)
	for _, c := range []**cache.Cache[int, int]{&s.writer, &s.reader} {
		client, err := cache.Open(d.rdb, cache.Config{Namespace: d.namespace, ReadBudget: d.budget(), WriteBudget: d.budget(), Logger: silent})
		if err != nil {
			return s, err
		}
		s.clients = append(s.clients, client)
		*c, err = cache.New[int, int](client, d.id, nil, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off, Fallback: cache.FallbackError})
		if err != nil {
			return s, err
		}
	}
	return s, nil
}

func (s *service) close() {
	for _, client := range s.clients {
		client.Close() // a step has already reported any unconfirmed invalidation
	}
}

// storeAndInvalidate uses enough keys to reach every shard.
func storeAndInvalidate(ctx context.Context, c *cache.Cache[int, int], invalidate func(keys ...int) error) error {
	values := map[int]int{}
	for n := range 40 {
		values[n] = n
	}
	keys := slices.Collect(maps.Keys(values))
	expect := func(want int) error {
		found, err := c.GetMany(ctx, keys)
		if err == nil && len(found) != want {
			err = fmt.Errorf("found %d entries in Redis, want %d", len(found), want)
		}
		return err
	}
	for _, err := range []error{invalidate(0), c.SetMany(ctx, values), expect(len(keys)), invalidate(keys...), expect(0)} {
		if failed, ok := errors.AsType[*cache.KeyErrors[int]](err); ok {
			err = failed.Unwrap()[0]
		}
		if err != nil && !errors.Is(err, cache.ErrUnpublished) { // testBus reports that
			return err
		}
	}
	return nil
}

func (s *service) testKeys(ctx context.Context) error {
	return storeAndInvalidate(ctx, s.writer, func(keys ...int) error { return s.writer.Invalidate(ctx, keys...) })
}

func (s *service) testTags(ctx context.Context) error {
	client := s.writer.Client()
	name := s.writer.Name()
	tagged, err := cache.New(client, name+taggedSuffix, nil, s.writer.Policy(), cache.Hooks[int, int]{Tags: func(int, int) []string { return []string{name} }})
	if err != nil {
		return err
	}
	return storeAndInvalidate(ctx, tagged, func(...int) error { return client.InvalidateTags(ctx, name) })
}

func await(ctx context.Context, done func() bool) bool {
	for !done() {
		if !retry.Sleep(ctx.Done(), 5*time.Millisecond) {
			return done()
		}
	}
	return true
}

func (s *service) testBus(ctx context.Context) error {
	bus := s.reader.Client().Bus()
	before := s.reader.Stats().Received
	await(ctx, func() bool { return bus.Live() || bus.Health().Problem != nil })
	if err := cmp.Or(bus.Health().Problem, s.writer.Invalidate(ctx, 0)); err != nil {
		return err
	}
	if !await(ctx, func() bool { return s.reader.Stats().Received > before }) {
		return errors.New("an invalidation did not reach the second instance")
	}
	return nil
}

func (d *doctor) testLocks(ctx context.Context) error {
	locker, err := lock.New(d.rdb, lock.Options{Namespace: d.namespace, Budget: d.budget(), Logger: silent})
	if err != nil {
		return err
	}
	defer locker.Close()
	lease, err := locker.TryAcquire(ctx, d.id)
	if err != nil {
		return err
	}
	if _, err := locker.TryAcquire(ctx, d.id); !errors.Is(err, lock.ErrBusy) {
		return cmp.Or(err, errors.New("a lock was granted twice"))
	}
	if err := lease.Release(ctx); err != nil {
		return err
	}
	_, err = locker.Once(ctx, d.id, time.Minute, func(context.Context, *lock.Lease) error { return nil })
	if done, readErr := locker.Completed(ctx, d.id, lock.Period{}); !done {
		return cmp.Or(err, readErr, errors.New("a job's record is missing; make the proxy honor {} hash tags"))
	}
	return err
}

func (d *doctor) testLimits(ctx context.Context) error {
	limiter, err := ratelimit.New(d.rdb, d.id, ratelimit.Options{Namespace: d.namespace, Budget: d.budget(), Logger: silent})
	if err != nil {
		return err
	}
	defer limiter.Close()
	for _, want := range []bool{true, false} {
		if r, err := limiter.Allow(ctx, "id", ratelimit.PerMinute(1)); err != nil || r.Err != nil || r.Allowed != want {
			return cmp.Or(err, r.Err, errors.New("a limit was not enforced"))
		}
	}
	return limiter.Reset(ctx, "id")
}

func (d *doctor) stream() string { return option.Escape(d.namespace) + ":c:" + d.id + ":stream" }

func (d *doctor) testFeed(ctx context.Context, s *service) error {
	f, err := streamfeed.New(d.rdb, streamfeed.Config{Stream: d.stream(), Group: d.id, Logger: silent})
	if err != nil {
		return err
	}
	var delivered atomic.Bool
	feed.Keys(f, "rows", s.writer, func(feed.Row) (int, error) { delivered.Store(true); return 0, nil })
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = f.Run(ctx) }) // Stats has its error
	// Entries from before the group was created count as a gap, so changes are added until one arrives.
	if !await(ctx, func() bool {
		err = cmp.Or(err, f.Stats().Problem, streamfeed.Add(ctx, d.rdb, d.stream(), 0, streamfeed.Change{Table: "rows", Row: map[string]string{"id": "0"}}))
		return err != nil || delivered.Load()
	}) {
		return errors.New("a change was not delivered")
	}
	return err
}
