package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

// runJobAndLimits prints whether a job ran, and the remaining quota of three limits after one request
// and one refunded request, and that of useUntilDeadline.
func runJobAndLimits(ctx context.Context, rdb *redis.Client) error {
	locker, err := lock.New(rdb, lock.Options{Budget: 5 * time.Second})
	if err != nil {
		return err
	}
	defer locker.Close()
	limiter, err := ratelimit.New(rdb, "limits", ratelimit.Options{Budget: 5 * time.Second})
	if err != nil {
		return err
	}
	defer limiter.Close()
	ran, err := locker.Once(ctx, "job", time.Hour, func(context.Context, *lock.Lease) error { return nil })
	fmt.Print(ran)
	daily := ratelimit.Per(10, 240*time.Hour)
	for _, limit := range []ratelimit.Limit{daily, daily.Fixed(), daily.Strict()} {
		kept, first := limiter.Allow(ctx, "id", limit)
		refunded, second := limiter.Allow(ctx, "id", limit)
		err = errors.Join(err, first, second, limiter.GiveBack(ctx, refunded))
		fmt.Print(" ", kept.Remaining)
	}
	return errors.Join(err, useUntilDeadline(ctx, limiter))
}

// useUntilDeadline prints the remaining quota of a window with a hold. The version that gives the hold is too small to record its usage.
func useUntilDeadline(ctx context.Context, limiter *ratelimit.Limiter) error {
	_, first := limiter.Allow(ctx, "deadline", ratelimit.Per(1, time.Hour).Fixed().Named("trial"))
	held, second := limiter.Allow(ctx, "deadline", ratelimit.Per(11, time.Hour-time.Second).Fixed().Named("trial"))
	fmt.Print(" ", held.Remaining)
	return errors.Join(first, second)
}

// The limits of exhaustLimits: each identity has one, with the given capacity.
const sharedIdentities, sharedCapacity = 12, 1000

// exhaustLimits waits for a second process, sends requests until every identity is denied, and prints
// how many were allowed.
func exhaustLimits(ctx context.Context, rdb *redis.Client) error {
	limiter, err := ratelimit.New(rdb, "shared", ratelimit.Options{Budget: 30 * time.Second})
	if err != nil {
		return err
	}
	defer limiter.Close()
	if rdb.Incr(ctx, "started").Val() == 1 {
		err = rdb.BLPop(ctx, time.Minute, "go").Err()
	} else {
		err = rdb.LPush(ctx, "go", 1).Err()
	}
	if err != nil {
		return err
	}
	slow := ratelimit.Per(sharedCapacity, 2400*time.Hour)
	var allowed atomic.Int64
	var callers errgroup.Group
	for caller := range 4 * sharedIdentities {
		id := caller % sharedIdentities
		callers.Go(func() error {
			for {
				r, err := limiter.Allow(ctx, fmt.Sprint(id), []ratelimit.Limit{slow, slow.Fixed(), slow.Strict()}[id%3])
				if err = errors.Join(err, r.Err); err != nil || !r.Allowed {
					return err
				}
				allowed.Add(1)
			}
		})
	}
	err = callers.Wait()
	fmt.Print(allowed.Load())
	return err
}
