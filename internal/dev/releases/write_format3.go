package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

// This file stores the data that v0.3.0 introduced.

func init() {
	before := writeMore
	writeMore = func(ctx context.Context, rdb *redis.Client) error {
		return errors.Join(before(ctx, rdb), writeTagged(ctx, rdb), writeOnce(ctx, rdb), writeStrictLimit(ctx, rdb), writeCheckpoint(ctx, rdb))
	}
}

// tagged gives each value a tag of its own name.
var tagged = cache.Hooks[string, string]{Tags: func(_, value string) []string { return []string{"colour " + value} }}

// writeTagged stores one valid tagged entry and one whose tag was invalidated.
func writeTagged(ctx context.Context, rdb *redis.Client) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	return errors.Join(
		entries(ctx, client, "tagged", lasting, map[string]string{"k": "blue", "void": "red"}, tagged),
		client.InvalidateTags(ctx, "colour red"),
		client.Close(),
	)
}

// writeOnce records one job that succeeded and one that failed in the current period.
func writeOnce(ctx context.Context, rdb *redis.Client) error {
	locker, err := lock.New(rdb, lock.Options{Namespace: namespace})
	if err != nil {
		return err
	}
	defer locker.Close()
	for name, result := range map[string]error{"succeeded": nil, "failed": errors.New("job failed")} {
		ran, err := locker.Once(ctx, name, long, func(context.Context, *lock.Lease) error { return result })
		if !ran || !errors.Is(err, result) {
			return fmt.Errorf("job %s: ran %v, error %v", name, ran, err)
		}
	}
	return nil
}

var strictLimit = ratelimit.Per(3, long).Strict()

// writeStrictLimit uses two of the three requests that strictLimit allows.
func writeStrictLimit(ctx context.Context, rdb *redis.Client) error {
	limiter, err := ratelimit.New(rdb, "limits", ratelimit.Options{Namespace: namespace, Budget: 5 * time.Second})
	if err != nil {
		return err
	}
	defer limiter.Close()
	r, err := limiter.AllowN(ctx, "strict", 2, strictLimit)
	return errors.Join(err, r.Err)
}

const (
	checkpointPosition = 4711
	// groupKey records the consumer group name, under which Redis streams and Kafka store offsets.
	groupKey = namespace + ":consumer-group"
)

var tableStates = map[string]string{"users": "v1"}

// writeCheckpoint stores a feed's checkpoint and the name of its consumer group.
func writeCheckpoint(ctx context.Context, rdb *redis.Client) error {
	return withSink(ctx, rdb, func(sink *feed.Sink) error {
		return errors.Join(sink.Follow(ctx, tableStates, checkpointPosition), rdb.Set(ctx, groupKey, sink.Group("shop"), 0).Err())
	})
}

type sourceFunc func(*feed.Sink)

func (f sourceFunc) Stream(_ context.Context, sink *feed.Sink) error {
	f(sink)
	return nil
}

// withSink runs a feed with one key rule and one tag rule until use returns.
func withSink(ctx context.Context, rdb *redis.Client, use func(*feed.Sink) error) error {
	return withRules(ctx, rdb, "shop", use, func(f *feed.Feed, users *cache.Cache[string, string]) {
		feed.Keys(f, "users", users, func(r feed.Row) (string, error) { return r.Text("id") })
		feed.Tags(f, "users", users.Client(), func(feed.Row) ([]string, error) { return nil, nil })
	})
}

// withRules runs a feed until use returns.
func withRules(ctx context.Context, rdb *redis.Client, name string, use func(*feed.Sink) error, addRules func(*feed.Feed, *cache.Cache[string, string])) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	defer client.Close()
	users, err := cache.New(client, "users", func(context.Context, []string) (map[string]string, error) { return nil, nil }, lasting)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var useErr error
	f, err := feed.New(sourceFunc(func(sink *feed.Sink) {
		defer stop()
		useErr = use(sink)
	}), feed.Config{Name: name})
	if err != nil {
		return err
	}
	addRules(f, users)
	err = f.Run(ctx)
	return errors.Join(err, useErr)
}
