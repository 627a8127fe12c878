package base

import (
	"context"
	"fmt"
	"strconv"

	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/guard"
)

// JudgeLookups ends the log of a load or an Update of a key. The keys of the cache cover the values that Hooks.BackgroundContext
// derives from them.
func (c *Cache) JudgeLookups(log *lookups.Log, key Key, outcome lookups.Outcome) lookups.Verdict {
	return c.Lookups.Judge(log, outcome, func(contextKey any) (covered bool) {
		if c.Values.BackgroundContext == nil {
			return false
		}
		guard.Run(func() error {
			covered = c.Values.BackgroundContext(context.Background(), key).Value(contextKey) != nil
			return nil
		}, func(error) {}) // a refresh reports a hook that fails
		return covered
	})
}

// WritesShared reports whether a value that is written with ctx may be stored for other callers. A transaction may still roll
// back, and a caller whose loads are private writes what only it would load.
func (c *Cache) WritesShared(ctx context.Context) bool {
	if mode.Of(ctx).Uncommitted() {
		return false
	}
	return c.Kind.OnlyCopies || c.Lookups.Carried(ctx, c.Lookups.Latest()) == lookups.Shared
}

// DescribeUse returns what has kept calls from being cached, and the remedy.
func DescribeUse(use lookups.Use) (what, do string) {
	name := strconv.Quote(use.Key)
	if strconv.CanBackquote(use.Key) { // log handlers escape double quotes
		name = "`" + use.Key + "`"
	}
	what = fmt.Sprintf("does not cache the calls whose context has a %v under the key %s, which its loader reads", use.Type, name)
	switch {
	case use.Transaction:
		return what, "nothing, because that is a transaction; cache.InTx, or a tables.CacheKey that returns false, ends this warning"
	case use.Type == nil:
		return "does not cache the loads that look up the context key " + name + ", because its loader has too many such keys", "use the same keys in every load"
	}
	return what, "if the value can change a result, as a tenant can, put it in the cache key and declare it with Hooks.BackgroundContext or tables.CacheKey; " +
		"if it cannot, or every cache key of the client includes it, add the line client.AllowContextKey(" + name + ")"
}

func (c *Cache) warnOfUse(use lookups.Use) {
	what, do := DescribeUse(use)
	c.Log.Warn("nearside: the cache " + what + "; " + do)
}

// InTransaction reports whether the loader is expected to find a transaction in ctx, which runs one query at a time.
func (c *Cache) InTransaction(ctx context.Context) bool {
	return c.Lookups.Carried(ctx, c.Lookups.Latest()) == lookups.InTransaction
}

// NoteDependency records that an entry depends on one of another cache.
func (c *Cache) NoteDependency(inner *Cache) {
	if inner.FollowsFeed.Load() && !c.FollowsFeed.Load() {
		c.FollowsFeed.Store(true)
	}
}
