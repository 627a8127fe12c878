package main

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
	"github.com/go-nearside/nearside/invalidation/streamfeed"
)

// way is one mechanism for learning of changes. One instance listens and invalidates for both. Each way has
// separate caches, so that none benefits from another.
type way struct {
	name   string
	caches [2]*cache.Cache[int64, int64] // one per instance; maps IDs to versions

	// start begins listening. It returns functions that wait for the listener to exit and count the changes
	// received.
	start func(ctx context.Context) (wait func() error, received func() uint64, err error)

	leave    func() // stops the listener, if any
	received func() uint64
}

func (w *way) listen(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	wait, received, err := w.start(ctx)
	if err != nil {
		cancel()
		return fmt.Errorf("%s: %w", w.name, err)
	}
	w.received = received
	w.leave = func() {
		cancel()
		if err := wait(); err != nil {
			fmt.Println(w.name, err)
		}
		w.leave = func() {}
	}
	return nil
}

const channel = "changed"

// byMessages invalidates the products named in pub/sub messages.
func byMessages(rdb *redis.Client, c *cache.Cache[int64, int64]) func(context.Context) (func() error, func() uint64, error) {
	return func(ctx context.Context) (func() error, func() uint64, error) {
		subscription := rdb.Subscribe(ctx, channel)
		if _, err := subscription.Receive(ctx); err != nil {
			return nil, nil, err
		}
		var received atomic.Uint64
		ended := make(chan error, 1)
		go func() {
			defer subscription.Close()
			for {
				select {
				case message := <-subscription.Channel():
					if id, err := strconv.ParseInt(message.Payload, 10, 64); err == nil {
						received.Add(1)
						_ = c.Invalidate(ctx, id) // unconfirmed deletes are retried in the background
					}
				case <-ctx.Done():
					ended <- nil
					return
				}
			}
		}()
		return func() error { return <-ended }, received.Load, nil
	}
}

// byStream reads a Redis stream.
func byStream(rdb *redis.Client, c *cache.Cache[int64, int64]) func(context.Context) (func() error, func() uint64, error) {
	return func(ctx context.Context) (func() error, func() uint64, error) {
		f, err := streamfeed.New(rdb, streamfeed.Config{Stream: stream, Group: "shop"})
		return runFeed(ctx, f, c, err)
	}
}

// byLog reads the PostgreSQL WAL.
func byLog(url string, c *cache.Cache[int64, int64]) func(context.Context) (func() error, func() uint64, error) {
	return func(ctx context.Context) (func() error, func() uint64, error) {
		f, err := pgfeed.New(pgfeed.Config{ConnString: url, Slot: "shop"})
		return runFeed(ctx, f, c, err)
	}
}

// runFeed starts a feed and waits until it is active.
func runFeed(ctx context.Context, f *feed.Feed, c *cache.Cache[int64, int64], err error) (func() error, func() uint64, error) {
	if err != nil {
		return nil, nil, err
	}
	feed.Keys(f, "product", c, func(r feed.Row) (int64, error) { return r.Int64("id") })
	ended := make(chan error, 1)
	go func() { ended <- f.Run(ctx) }()
	for !f.Stats().Active {
		select {
		case err := <-ended:
			return nil, nil, err
		default:
		}
		if err := pause(ctx, tick); err != nil {
			return nil, nil, err
		}
	}
	return func() error { return <-ended }, func() uint64 { return f.Stats().Rows }, nil
}
