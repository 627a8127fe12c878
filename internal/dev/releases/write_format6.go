package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/merge"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// This file stores the data that v0.6.0 introduced.

func init() {
	before := writeMore
	writeMore = func(ctx context.Context, rdb *redis.Client) error {
		return errors.Join(
			before(ctx, rdb), writeAccessValues(ctx, rdb), writeSharedResult(ctx, rdb), writeCheckpointWithOptions(ctx, rdb),
			writeMergedMessages(ctx, rdb), // last, because any bus would publish them
		)
	}
}

// openWithBus returns a client that has a bus, and therefore stores marks.
func openWithBus(rdb *redis.Client) (*cache.Client, error) {
	return cache.Open(rdb, cache.Config{Namespace: namespace, ReadBudget: 5 * time.Second, WriteBudget: 5 * time.Second})
}

// accessPolicies maps the name of a cache to its policy.
var accessPolicies = map[string]cache.Policy{"granting": cache.Granting(long), "denying": cache.Denying(long)}

// writeAccessValues stores a value in each of those caches. The denying one also gets a floor, and a value below it.
func writeAccessValues(ctx context.Context, rdb *redis.Client) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	defer client.Close()
	granting, errGranting := cache.New[string, string](client, "granting", nil, accessPolicies["granting"])
	denying, errDenying := cache.New[string, string](client, "denying", nil, accessPolicies["denying"])
	if err := errors.Join(errGranting, errDenying); err != nil {
		return err
	}
	return errors.Join(
		granting.Set(ctx, "k", "blue"),
		denying.Set(ctx, "void", "red"), denying.InvalidateAll(ctx), denying.Set(ctx, "k", "blue"),
	)
}

// withSharedFunction wraps a function whose results are in Redis, and calls use with it.
func withSharedFunction(ctx context.Context, rdb *redis.Client, f *feed.Feed, original func(int64) (row, error), use func(*tables.Set, func(int64) (row, error)) error) error {
	client, err := openWithBus(rdb)
	if err != nil {
		return err
	}
	defer client.Close() // waits until Redis has the results
	set, err := tables.New(client)
	if err != nil {
		return err
	}
	defer set.Close()
	name := func(r row) string { return r.Name }
	wrapped := tables.Wrap(set, "shared", original,
		tables.Key("users", "id").Ignore("seen"), tables.Result("names", "name", name), tables.Shared(), tables.TTL(long))
	if err := set.Start(ctx, f); err != nil {
		return err
	}
	return use(set, func(id int64) (r row, err error) {
		_ = set.Read(ctx, func(context.Context) error {
			r, err = wrapped(id)
			return nil
		})
		return r, err
	})
}

// writeSharedResult stores a result of a wrapped function, and the mark of its client.
func writeSharedResult(ctx context.Context, rdb *redis.Client) error {
	original := func(int64) (row, error) { return ada, nil }
	return withSharedFunction(ctx, rdb, nil, original, func(_ *tables.Set, wrapped func(int64) (row, error)) error {
		_, err := wrapped(ada.ID)
		for err == nil && rdb.Exists(ctx, marksKey).Val() == 0 {
			err = rdb.Ping(ctx).Err()
		}
		return err
	})
}

const (
	marksKey = namespace + ":c:::marks:{" + namespace + ":0}"
	channel  = namespace + ":b:{" + namespace + ":0}"
	// optionsGroupKey is like groupKey for the feed whose rules have options.
	optionsGroupKey = namespace + ":consumer-group-with-options"
)

// writeCheckpointWithOptions is writeCheckpoint for rules with options, which are part of the names of their targets.
func writeCheckpointWithOptions(ctx context.Context, rdb *redis.Client) error {
	return withSinkWithOptions(ctx, rdb, "2", func(sink *feed.Sink) error {
		return errors.Join(sink.Follow(ctx, tableStates, checkpointPosition), rdb.Set(ctx, optionsGroupKey, sink.Group("options"), 0).Err())
	})
}

// withSinkWithOptions is withSink for rules that use every option.
func withSinkWithOptions(ctx context.Context, rdb *redis.Client, version string, use func(*feed.Sink) error) error {
	return withRules(ctx, rdb, "options", use, func(f *feed.Feed, users *cache.Cache[string, string]) {
		feed.KeysWith(f, "users", users, func(r feed.Row) (string, error) { return r.Text("id") },
			feed.Options{Columns: []string{"name", "email"}, Keys: []string{"id"}, Version: version})
		feed.TagsWith(f, "users", users.Client(), func(feed.Row) ([]string, error) { return nil, nil }, feed.Options{Ignore: []string{"seen"}})
	})
}

// writeMergedMessages leaves a buffer with the messages of two invalidations: the key "k" of the cache "merged", and all of
// "merged-all". Only a large and busy fleet would merge them, so it calls the function that the scripts use.
func writeMergedMessages(ctx context.Context, rdb *redis.Client) error {
	messages, err := captureMessages(ctx, rdb)
	route := merge.Route(channel, merge.Buffer(channel, ""), time.Hour)
	for _, message := range messages {
		err = errors.Join(err, rdb.Eval(ctx, merge.Library.Link("return publish(ARGV[1], ARGV[2], 1)"), nil, route, message).Err())
	}
	return err
}

func captureMessages(ctx context.Context, rdb *redis.Client) (messages []string, err error) {
	subscription := rdb.Subscribe(ctx, channel)
	defer subscription.Close()
	if _, err := subscription.Receive(ctx); err != nil {
		return nil, err
	}
	client, err := openWithBus(rdb)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	one, errOne := cache.New[string, string](client, "merged", nil, lasting)
	all, errAll := cache.New[string, string](client, "merged-all", nil, lasting)
	if err := errors.Join(errOne, errAll); err != nil {
		return nil, err
	}
	if err := errors.Join(one.Invalidate(ctx, "k"), all.InvalidateAll(ctx)); err != nil {
		return nil, err
	}

	for len(messages) < 2 {
		message, err := subscription.ReceiveMessage(ctx)
		if err != nil {
			return nil, err
		}
		if strings.Contains(message.Payload, "merged") {
			messages = append(messages, message.Payload)
		}
	}
	return messages, nil
}
