package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

// runPeriodAndQuota prints whether the job of a period ran, and the remaining calendar quota after one
// request.
func runPeriodAndQuota(ctx context.Context, rdb *redis.Client) error {
	locker, err := lock.New(rdb, lock.Options{Budget: 5 * time.Second})
	if err != nil {
		return err
	}
	defer locker.Close()
	limiter, err := ratelimit.New(rdb, "quotas", ratelimit.Options{Budget: 5 * time.Second})
	if err != nil {
		return err
	}
	defer limiter.Close()
	ran, jobErr := locker.OncePer(ctx, "period", lock.Period{Key: "batch-17"}, func(context.Context, *lock.Lease, lock.Period) error { return nil })
	r, err := limiter.Allow(ctx, "id", ratelimit.PerCalendarMonth(10, time.UTC))
	fmt.Print(ran, " ", r.Remaining)
	return errors.Join(jobErr, err)
}
