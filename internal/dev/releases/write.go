package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// namespace contains everything that write stores.
const namespace = "golden"

// long is the TTL of the stored data.
const long = 10 * 365 * 24 * time.Hour

type row struct {
	ID   int64
	Name string
}

// upper is a custom codec.
type upper struct{}

func (upper) Append(dst []byte, v string) ([]byte, error) {
	return append(dst, strings.ToUpper(v)...), nil
}

func (upper) Decode(data []byte) (string, error) { return strings.ToLower(string(data)), nil }

// writeMore stores the formats added after v0.1.0.
var writeMore = func(context.Context, *redis.Client) error { return nil }

// write stores one entry of each kind, and returns the contents of Redis by key.
func write(rdb *redis.Client) (map[string][]byte, error) {
	ctx := context.Background()
	if err := errors.Join(writeEntries(ctx, rdb), writeMore(ctx, rdb)); err != nil {
		return nil, err
	}
	var stored map[string][]byte
	return stored, whileLoading(ctx, rdb, func() (err error) {
		stored, err = readAll(ctx, rdb)
		return err
	})
}

// sortedSet formats a sorted set as a header line and one line per member.
func sortedSet(ctx context.Context, rdb *redis.Client, key string) ([]byte, error) {
	members, err := rdb.ZRangeWithScores(ctx, key, 0, -1).Result()
	text := []byte(sortedSetMark)
	for _, m := range members {
		text = fmt.Appendf(text, "%.0f %x\n", m.Score, m.Member)
	}
	return text, err
}

const sortedSetMark = "a sorted set:\n"

func readAll(ctx context.Context, rdb *redis.Client) (map[string][]byte, error) {
	keys, err := rdb.Keys(ctx, namespace+":*").Result()
	stored := make(map[string][]byte, len(keys))
	for _, key := range keys {
		raw, failure := rdb.Get(ctx, key).Bytes()
		if redis.HasErrorPrefix(failure, "WRONGTYPE") {
			raw, failure = sortedSet(ctx, rdb, key)
		}
		stored[key], err = raw, errors.Join(err, failure)
	}
	return stored, err
}

var (
	lasting = cache.Policy{TTL: long, NegativeTTL: long, Jitter: cache.Off, LocalTTL: cache.Off}
	schema3 = cache.Policy{TTL: long, NegativeTTL: long, Jitter: cache.Off, LocalTTL: cache.Off, Schema: 3}
	expired = cache.Policy{TTL: time.Millisecond, StaleTTL: long, NegativeTTL: cache.Off, Jitter: cache.Off, LocalTTL: cache.Off}
)

func open(rdb *redis.Client) (*cache.Client, error) {
	return cache.Open(rdb, cache.Config{Namespace: namespace, Heartbeat: cache.Off, ReadBudget: 5 * time.Second, WriteBudget: 5 * time.Second})
}

// writeEntries stores values and negative entries.
func writeEntries(ctx context.Context, rdb *redis.Client) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	return errors.Join(
		entries(ctx, client, "text", lasting, map[string]string{"k": "blue", "empty": ""}),
		entries(ctx, client, "bytes", lasting, map[string][]byte{"some": {0, 1, 0xff}, "empty": {}, "nil": nil}),
		entries(ctx, client, "row", lasting, map[string]row{"42": {42, "Ada"}}),
		entries(ctx, client, "schema", schema3, map[string]row{"42": {42, "Ada"}}),
		entries(ctx, client, "codec", lasting, map[string]string{"k": "blue"}, cache.Hooks[string, string]{Codec: upper{}}),
		entries(ctx, client, "stale", expired, map[string]string{"k": "blue", "reloaded": "blue"}),
		client.Close(), // waits until Redis has them
	)
}

// entries stores values, and "not found" at the key "missing".
func entries[V any](ctx context.Context, client *cache.Client, name string, policy cache.Policy, values map[string]V, hooks ...cache.Hooks[string, V]) error {
	c, err := cache.New(client, name, cache.Single(func(_ context.Context, key string) (V, error) {
		v, ok := values[key]
		if !ok {
			return v, cache.ErrNotFound
		}
		return v, nil
	}), policy, hooks...)
	if err != nil {
		return err
	}
	for key := range values {
		if _, err := c.Get(ctx, key); err != nil {
			return err
		}
	}
	if _, err := c.Get(ctx, "missing"); !errors.Is(err, cache.ErrNotFound) {
		return fmt.Errorf("%s: a missing row gave %w", name, err)
	}
	return nil
}

// whileLoading calls do while two loads hold leases: one on an empty key, and one on a stale value.
func whileLoading(ctx context.Context, rdb *redis.Client, do func() error) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	for _, load := range []struct {
		name, key string
		policy    cache.Policy
	}{{"leased", "k", lasting}, {"stale", "reloaded", expired}} {
		begun := make(chan struct{})
		c, failure := cache.New(client, load.name, cache.Single(func(context.Context, string) (string, error) {
			close(begun)
			<-ctx.Done()
			return "", ctx.Err()
		}), load.policy)
		if err = errors.Join(err, failure); err != nil {
			break
		}
		go c.Get(ctx, load.key)
		<-begun
	}
	if err == nil {
		err = do()
	}
	stop()
	return errors.Join(err, client.Close())
}
