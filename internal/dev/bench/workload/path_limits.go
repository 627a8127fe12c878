package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/go-redis/redis_rate/v10"
	"github.com/redis/go-redis/v9"
	ululelimiter "github.com/ulule/limiter/v3"
	ululeredis "github.com/ulule/limiter/v3/drivers/store/redis"

	"github.com/go-nearside/nearside/ratelimit"
)

// Each rate limit operation checks one of a thousand identities, none of which is denied.

const (
	identities = 1000
	perHour    = 1_000_000_000
)

// limitWorker returns a worker that calls allow.
func limitWorker(close func(), allow func(id string) (bool, error)) worker {
	return worker{close: close, op: func(r *rand.Rand) error {
		ok, err := allow(nthKey(r.IntN(identities)))
		if err == nil && !ok {
			err = fmt.Errorf("refused")
		}
		return err
	}}
}

// countByHand is the usual hand-written limiter.
var countByHand = redis.NewScript(`
	local n = redis.call('INCR', KEYS[1])
	if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
	return n`)

func limitByHand(j job) (worker, error) {
	rdb, ctx := dial(j.addr), context.Background()
	return limitWorker(func() { rdb.Close() }, func(id string) (bool, error) {
		n, err := countByHand.Run(ctx, rdb, []string{"hand:" + id}, time.Hour.Milliseconds()).Int64()
		return n <= perHour, err
	}), nil
}

func limitByNearside(limit ratelimit.Limit) func(job) (worker, error) {
	return func(j job) (worker, error) {
		rdb, ctx := dial(j.addr), context.Background()
		l, err := ratelimit.New(rdb, j.row+j.subject, ratelimit.Options{Budget: 5 * time.Second})
		return limitWorker(func() { l.Close(); rdb.Close() }, func(id string) (bool, error) {
			r, err := l.Allow(ctx, id, limit)
			if err == nil {
				err = r.Err
			}
			return r.Allowed, err
		}), err
	}
}

func limitByRedisRate(j job) (worker, error) {
	rdb, ctx := dial(j.addr), context.Background()
	l := redis_rate.NewLimiter(rdb)
	return limitWorker(func() { rdb.Close() }, func(id string) (bool, error) {
		r, err := l.Allow(ctx, id, redis_rate.PerHour(perHour))
		return err == nil && r.Allowed > 0, err
	}), nil
}

func limitByUlule(j job) (worker, error) {
	rdb, ctx := dial(j.addr), context.Background()
	store, err := ululeredis.NewStore(rdb)
	l := ululelimiter.New(store, ululelimiter.Rate{Period: time.Hour, Limit: perHour})
	return limitWorker(func() { rdb.Close() }, func(id string) (bool, error) {
		r, err := l.Get(ctx, id)
		return !r.Reached, err
	}), err
}

func limitRows() (rows []row) {
	for _, callers := range []int{1, 64, 256} {
		rows = append(rows, limitRow(fmt.Sprint("limit-", callers), "on loopback", callers, standalone))
	}
	return append(rows, limitRow("limit-distant", "behind the proxy", 1, distant))
}

func limitRow(name, where string, callers int, on topology) row {
	return row{
		name: name, about: fmt.Sprintf("a decision of a rate limiter %s, callers: %d", where, callers), unit: callsPerSecond,
		reference: subject{name: "INCR in a script", measure: on(callers, limitByHand)},
		subjects: []subject{
			{name: "nearside, bucket", measure: on(callers, limitByNearside(ratelimit.PerHour(perHour)))},
			{name: "nearside, window", measure: on(callers, limitByNearside(ratelimit.PerHour(perHour).Fixed()))},
			optional("redis_rate", on(callers, limitByRedisRate)),
			optional("ulule/limiter", on(callers, limitByUlule)),
		},
	}
}
