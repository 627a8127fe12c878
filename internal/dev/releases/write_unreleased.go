package main

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// This file stores an entry with dependencies, which no release has yet.

func init() {
	before := writeMore
	writeMore = func(ctx context.Context, rdb *redis.Client) error {
		return errors.Join(before(ctx, rdb), writePage(ctx, rdb))
	}
}

var tracking = cache.Policy{TTL: long, NegativeTTL: long, Jitter: cache.Off, LocalTTL: cache.Off, TrackDependencies: true}

// writePage stores an entry that depends on a value, a missing row and a tagged value.
func writePage(ctx context.Context, rdb *redis.Client) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	defer client.Close()
	rows, errRows := cache.New(client, "row", cache.Single(func(_ context.Context, key string) (row, error) {
		if key != "42" {
			return row{}, cache.ErrNotFound
		}
		return ada, nil
	}), lasting)
	colors, errColors := cache.New(client, "tagged", cache.Single(func(context.Context, string) (string, error) { return "blue", nil }), lasting, tagged)
	pages, errPages := cache.New(client, "page", cache.Single(func(ctx context.Context, _ string) (string, error) {
		found, errRows := rows.GetMany(ctx, []string{"42", "missing"})
		color, errColor := colors.Get(ctx, "k")
		return found["42"].Name + " in " + color, errors.Join(errRows, errColor)
	}), tracking)
	if err = errors.Join(errRows, errColors, errPages); err == nil {
		_, err = pages.Get(ctx, "k")
	}
	return errors.Join(err, client.Close())
}
