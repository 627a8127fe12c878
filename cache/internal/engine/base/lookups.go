package base

import (
	"context"
	"fmt"
	"reflect"
	"strconv"

	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/internal/guard"
)

// JudgeLookups ends the log of a load or an Update of some keys. They cover the values that Hooks.BackgroundContext derives from
// them. hooked means that the loader has had those values in place of a caller's.
func (c *Cache) JudgeLookups(log *lookups.Log, keys []Key, hooked bool, outcome lookups.Outcome) lookups.Verdict {
	return c.Lookups.Judge(log, outcome, func(contextKey, found any) (worst lookups.Coverage) {
		if c.Values.BackgroundContext == nil {
			return lookups.NotCovered
		}
		guard.Run(func() error {
			for _, key := range keys {
				derived := c.Values.BackgroundContext(context.Background(), key).Value(contextKey)
				switch {
				case derived == nil:
				case hooked || mayBeEqual(derived, found):
					worst = max(worst, lookups.Covered)
				default:
					worst = lookups.Differs
				}
			}
			return nil
		}, func(error) {}) // a refresh reports a hook that fails
		return worst
	})
}

// mayBeEqual compares only plain data, because what a pointer leads to may be in use.
func mayBeEqual(derived, found any) bool {
	if found == nil {
		return false
	}
	return !isPlain(reflect.TypeOf(derived)) || derived == found
}

// isPlain reports whether a type consists only of strings, integers and booleans.
func isPlain(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Array:
		return isPlain(t.Elem())
	case reflect.Struct:
		for field := range t.Fields() {
			if !isPlain(field.Type) {
				return false
			}
		}
		return true
	}
	zero := reflect.Zero(t)
	return t.Kind() == reflect.String || t.Kind() == reflect.Bool || zero.CanInt() || zero.CanUint()
}

// WritesShared reports whether a value that is written with ctx may be stored for other callers. A transaction may still roll
// back, and a caller whose loads are private writes what only it would load.
func (c *Cache) WritesShared(ctx context.Context) bool {
	if mode.Of(ctx).Uncommitted() {
		return false
	}
	if c.Kind.OnlyCopies { // the key of a value that is set need not be one that is fetched
		return !c.Lookups.HasTransaction(ctx)
	}
	return !c.Lookups.CarriesAny(ctx)
}

// DescribeUse returns what has kept calls from being cached, and the remedy.
func DescribeUse(use lookups.Use) (what, do string) {
	name := strconv.Quote(use.Key)
	if strconv.CanBackquote(use.Key) { // log handlers escape double quotes
		name = "`" + use.Key + "`"
	}
	line := "client.AllowContextKey(" + name + ")"
	skips := fmt.Sprintf("is skipped by calls whose context has a %v under the key %s, which its loader reads", use.Type, name)
	switch use.Cause {
	case lookups.Transaction:
		return skips, "that is right for a transaction; to end this warning, use cache.InTx, or a tables.CacheKey that returns false"
	case lookups.Contradicted:
		return "does not store loads whose context lacks the value that Hooks.BackgroundContext sets under the key " + name + ", or has another",
			"read each row with its own value; only if that changes no result, add " + line
	case lookups.Ambiguous:
		return skips, "another context key has that name too; give each its own type, or pass the key itself to Client.AllowContextKey if it changes no result"
	case lookups.UnknownKey:
		return "does not store loads that look up too many context keys, or one that cannot be compared", "use the same keys in every load"
	}
	return skips, "if the value can change a result, as a tenant can, put it in the cache key and declare it with Hooks.BackgroundContext or tables.CacheKey; " +
		"only if it cannot, or all cache keys include it, add " + line
}

func (c *Cache) warnOfUse(use lookups.Use) {
	what, do := DescribeUse(use)
	c.Log.Warn("nearside: the cache " + what + "; " + do)
}

// NoteDependency records that an entry depends on one of another cache.
func (c *Cache) NoteDependency(inner *Cache) {
	if inner.FollowsFeed.Load() && !c.FollowsFeed.Load() {
		c.FollowsFeed.Store(true)
	}
}
