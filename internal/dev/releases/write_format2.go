package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

// This file stores the data that v0.2.0 introduced.

func init() {
	writeMore = func(ctx context.Context, rdb *redis.Client) error {
		return errors.Join(writeNewerEntries(ctx, rdb), writeLocks(ctx, rdb), writeLimits(ctx, rdb))
	}
}

// prose is long enough to be compressed.
var prose = strings.Repeat("all that is gold does not glitter ", 100)

func writeNewerEntries(ctx context.Context, rdb *redis.Client) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	packed := lasting
	packed.CompressAbove = 1000
	err = errors.Join(
		entries(ctx, client, "packed", packed, map[string]string{"k": prose}),
		entries(ctx, client, "version", lasting, map[string]string{"k": "blue"}, cache.Hooks[string, string]{Version: func(string) uint64 { return 7 }}),
		writeRenewed(ctx, client),
	)
	return errors.Join(err, client.Close())
}

// writeRenewed stores an entry before an InvalidateAll, and one after it.
func writeRenewed(ctx context.Context, client *cache.Client) error {
	c, err := cache.New(client, "renewed", cache.Single(func(context.Context, string) (string, error) { return "blue", nil }), lasting)
	if err != nil {
		return err
	}
	_, before := c.Get(ctx, "void")
	all := c.InvalidateAll(ctx)
	_, after := c.Get(ctx, "k")
	return errors.Join(before, all, after)
}

// writeLocks leaves one held and one released lock.
func writeLocks(ctx context.Context, rdb *redis.Client) error {
	locker, err := lock.New(rdb, lock.Options{Namespace: namespace, TTL: 24 * time.Hour})
	if err != nil {
		return err
	}
	// Exit without Close, like a crashed process, so that the lock remains.
	if _, err = locker.TryAcquire(ctx, "held"); err != nil {
		return err
	}
	lease, err := locker.TryAcquire(ctx, "free")
	if err != nil {
		return err
	}
	return lease.Release(ctx)
}

// writeLimits consumes part of several ten-year limits.
func writeLimits(ctx context.Context, rdb *redis.Client) error {
	limiter, err := ratelimit.New(rdb, "limits", ratelimit.Options{Namespace: namespace, OnFailure: ratelimit.FailClosed, Budget: 5 * time.Second})
	if err != nil {
		return err
	}
	defer limiter.Close()
	for name, limits := range allLimits {
		r, err := limiter.AllowN(ctx, name, 2, limits...)
		if err == nil {
			err = r.Err
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// allLimits lists the limits by identity.
var allLimits = map[string][]ratelimit.Limit{
	"bucket": {ratelimit.Per(3, long)},
	"window": {ratelimit.Per(3, long).Fixed()},
	"both":   {ratelimit.Per(3, long), ratelimit.Per(4, long).Fixed().Named("second")},
}
