package main

import (
	"cmp"
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// This file stores the data that v0.8.0 introduces.

func init() {
	before := writeMore
	writeMore = func(ctx context.Context, rdb *redis.Client) error {
		return errors.Join(writeLookups(ctx, rdb), writeStructures(ctx, rdb), before(ctx, rdb))
	}
}

// loadForTenant returns a loader that finds a value for a caller without a tenant, and otherwise the tenant.
func loadForTenant(value string) cache.Loader[string, string] {
	return cache.Single(func(ctx context.Context, _ string) (string, error) {
		tenant, _ := ctx.Value(tenantKey).(string)
		return cmp.Or(tenant, value), nil
	})
}

// writeLookups stores a value whose load has looked up a context key.
func writeLookups(ctx context.Context, rdb *redis.Client) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	defer client.Close()
	c, err := cache.New(client, "lookups", loadForTenant("blue"), lasting)
	if err != nil {
		return err
	}
	_, err = c.Get(ctx, "k")
	return err
}

var lastingCarts = cache.Policy{TTL: long, Authoritative: true}

// writeStructures stores a value with notes, a placeholder, and authoritative values with both kinds of header.
func writeStructures(ctx context.Context, rdb *redis.Client) error {
	client, err := open(rdb)
	if err != nil {
		return err
	}
	defer client.Close()
	carts, err := cache.New[string, row](client, "structures", nil, lastingCarts)
	if err != nil {
		return err
	}
	_, err = carts.Add(ctx, "added", row{1, "pen"})
	rows := map[string]typedRow{"k": newTypedRow("k", "blue"), "changed": newTypedRow("changed", "blue")}
	return errors.Join(err, carts.Set(ctx, "set", row{2, "ink"}), entries(ctx, client, "typed", lasting, rows))
}
