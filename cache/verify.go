package cache

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache/internal/engine/auditing"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/transport"
)

// This file implements cachetest.Verify.

func (c *clientState) Verify(ctx context.Context, grace time.Duration) (compared int, problems []string) {
	for _, cache := range c.listed() {
		n, found := cache.verify(ctx, grace)
		compared += n
		problems = append(problems, found...)
	}
	return compared, problems
}

func (c *core) verify(ctx context.Context, grace time.Duration) (compared int, problems []string) {
	if c.Modes.IsIndex() { // its entries are checked against their rows on each read
		return 0, nil
	}
	report := func(format string, args ...any) {
		problems = append(problems, fmt.Sprintf("cache %q ", c.Name)+fmt.Sprintf(format, args...))
	}
	c.awaitFills(ctx, grace)
	stored, err := c.storedKeys(ctx)
	if err != nil {
		report("cannot be listed in Redis: %v", err)
	}
	compared, wrong := c.Auditor.VerifyAll(ctx, stored, grace)
	for _, w := range wrong {
		report("%s", describeWrong(w))
	}
	slices.Sort(problems)
	return compared, problems
}

// awaitFills waits until the values that callers have received are stored. Under steady reads it gives up.
func (c *core) awaitFills(ctx context.Context, limit time.Duration) {
	for end := time.Now().Add(limit); c.Reader.InFlight() > 0 && time.Now().Before(end) && ctx.Err() == nil; {
		time.Sleep(time.Millisecond)
	}
}

func describeWrong(w auditing.Wrong) string {
	key := keyText(reflect.ValueOf(w.Key).Elem().Interface())
	switch {
	case w.Err != nil:
		return fmt.Sprintf("cannot reload the key %s: %v", key, w.Err)
	case len(w.Fields) > 0:
		return fmt.Sprintf("is stale for the key %s: the row was changed in %s", key, strings.Join(w.Fields, ", "))
	}
	return fmt.Sprintf("is stale for the key %s: the row was %s", key, w.Kind)
}

var globEscaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// storedKeys returns the keys in Redis that can be parsed from their names.
func (c *core) storedKeys(ctx context.Context) (all []base.Address, err error) {
	if c.client.Local() || c.policy.LocalOnly || c.Keys.Hooked || !c.Kind.LoadsInBackground {
		return nil, nil
	}
	var mu sync.Mutex
	scan := func(ctx context.Context, server redis.Cmdable) error {
		const page = 1000
		names := server.Scan(ctx, 0, globEscaper.Replace(c.Keys.Prefix)+"*", page).Iterator()
		for name := range names.Vals(ctx) {
			key, parsed := c.Keys.Decode(c.Keys.Encoded(name))
			if !parsed {
				continue
			}
			if address, err := c.Keys.Locate(key); err == nil {
				mu.Lock()
				all = append(all, address)
				mu.Unlock()
			}
		}
		return names.Err()
	}
	if cluster := transport.ClusterOf(c.client.redis.Topology); cluster != nil {
		err = cluster.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error { return scan(ctx, node) })
	} else {
		err = scan(ctx, transport.ClientOf(c.client.redis.Topology))
	}
	return all, err
}
