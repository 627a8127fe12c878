package main

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// This file stores the data that was introduced after v0.6.0.

func init() {
	before := writeMore
	writeMore = func(ctx context.Context, rdb *redis.Client) error {
		return errors.Join(writeDiscard(ctx, rdb), before(ctx, rdb))
	}
}

const discardKey = namespace + ":c:::discarded:{" + namespace + ":c:stub}"

// withStub calls use with a cache whose loader finds nothing, in a new client.
func withStub(rdb *redis.Client, use func(*cache.Cache[string, string]) error) error {
	client, err := openWithBus(rdb)
	if err != nil {
		return err
	}
	defer client.Close()
	c, err := cache.New(client, "stub", func(context.Context, []string) (map[string]string, error) { return nil, nil }, lasting)
	if err != nil {
		return err
	}
	return use(c)
}

// writeDiscard stores a value in each of three ways. It then shows a second client the marks from before its start, which
// looks like a loss that it cannot replay.
func writeDiscard(ctx context.Context, rdb *redis.Client) error {
	var marks string
	err := withStub(rdb, func(c *cache.Cache[string, string]) error {
		_, errFetch := c.Fetch(ctx, "fetched", func(context.Context) (string, error) { return "red", nil })
		_, errAdd := c.Add(ctx, "added", "blue")
		errMarks := await(func() bool { return rdb.Exists(ctx, marksKey).Val() == 1 })
		marks = rdb.Get(ctx, marksKey).Val()
		return errors.Join(errFetch, errAdd, errMarks, c.Set(ctx, "set", "blue"))
	})
	if err != nil {
		return err
	}
	hasNewMark := func() bool { return rdb.StrLen(ctx, marksKey).Val() > int64(len(marks)) }
	hasRecord := func() bool { return rdb.Exists(ctx, discardKey).Val() == 1 }
	return withStub(rdb, func(*cache.Cache[string, string]) error {
		return errors.Join(await(hasNewMark), rdb.Set(ctx, marksKey, marks, 0).Err(), await(hasRecord))
	})
}

func await(condition func() bool) error {
	for began := time.Now(); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			return errors.New("timed out waiting for the client")
		}
	}
	return nil
}
