package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

// This file stores the data that v0.4.0 introduced.

func init() {
	before := writeMore
	writeMore = func(ctx context.Context, rdb *redis.Client) error {
		return errors.Join(before(ctx, rdb), writeAccounts(ctx, rdb), writeMarkers(ctx, rdb), writePeriods(ctx, rdb), writeQuotas(ctx, rdb))
	}
}

type accountKey struct {
	Tenant string
	ID     int64
}

var (
	adaKey     = accountKey{"acme, inc.", 42}
	ada        = row{42, "Ada"}
	namedCodec = cache.Hooks[accountKey, row]{Codec: cache.NewCodec[row]("json", json.Marshal, json.Unmarshal)}
)

// openAccounts opens a cache with composite keys and a named codec, and an index on it.
func openAccounts(
	client *cache.Client, load func(context.Context, accountKey) (row, error), find func(context.Context, string) (accountKey, error),
) (*cache.Cache[accountKey, row], *cache.Index[string, accountKey, row], error) {
	accounts, err := cache.New(client, "accounts", cache.Single(load), lasting, namedCodec)
	if err != nil {
		return nil, nil, err
	}
	byName, err := cache.NewIndex(accounts, "name", find, func(r row) string { return r.Name })
	return accounts, byName, err
}

// writeAccounts stores one row and its index entry.
func writeAccounts(ctx context.Context, rdb *redis.Client) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	_, byName, err := openAccounts(client,
		func(context.Context, accountKey) (row, error) { return ada, nil },
		func(context.Context, string) (accountKey, error) { return adaKey, nil })
	if err == nil {
		_, err = byName.Get(ctx, ada.Name)
	}
	return errors.Join(err, client.Close())
}

var lagging = cache.Policy{TTL: long, LocalTTL: cache.Off, ReplicaLag: time.Hour}

// writeMarkers stores the lag marker of one key, and that of a whole cache.
func writeMarkers(ctx context.Context, rdb *redis.Client) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	one, errOne := cache.New[string, string](client, "lag", nil, lagging)
	all, errAll := cache.New[string, string](client, "lag-all", nil, lagging)
	if err = errors.Join(errOne, errAll); err == nil {
		err = errors.Join(one.Invalidate(ctx, "k"), all.InvalidateAll(ctx))
	}
	return errors.Join(err, client.Close())
}

// periods maps each recorded period of the job "invoices" to the result of its run.
var periods = map[lock.Period]error{
	lock.Day(time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC)): nil,
	{Key: "batch-17"}: nil,
	{Key: "batch-18"}: errors.New("job failed"),
}

func writePeriods(ctx context.Context, rdb *redis.Client) error {
	locker, err := lock.New(rdb, lock.Options{Namespace: namespace})
	if err != nil {
		return err
	}
	defer locker.Close()
	for period, result := range periods {
		ran, err := locker.OncePer(ctx, "invoices", period, func(context.Context, *lock.Lease, lock.Period) error { return result })
		if !ran || !errors.Is(err, result) {
			return fmt.Errorf("period %s: ran %v, error %v", period.Key, ran, err)
		}
	}
	return nil
}

// quotas maps each identity to a limit of which writeQuotas leaves one request.
var quotas = map[string]ratelimit.Limit{
	"calendar": ratelimit.PerCalendarMonth(3, time.UTC),
	"refunded": ratelimit.Per(3, long),
}

// writeQuotas charges three requests to each limit and refunds the first.
func writeQuotas(ctx context.Context, rdb *redis.Client) error {
	limiter, err := ratelimit.New(rdb, "limits", ratelimit.Options{Namespace: namespace, Budget: 5 * time.Second})
	if err != nil {
		return err
	}
	defer limiter.Close()
	for id, limit := range quotas {
		refunded, first := limiter.Allow(ctx, id, limit)
		kept, second := limiter.AllowN(ctx, id, 2, limit)
		err = errors.Join(err, first, refunded.Err, second, kept.Err, limiter.GiveBack(ctx, refunded))
	}
	return err
}
