package cache

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/internal/cachehook"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/invalidation"
)

// Client, Cache and Index are handles, whose methods only forward to these interfaces. Go compiles the generic code that a type
// leads to in every package that refers to it, so the implementations must not be reachable from their fields or methods. See
// "Compile time" in docs/design.md.

// The handles embed these; see package hook.
type (
	clientHook = hook.Field[cachehook.Client]
	cacheHook  = hook.Field[cachehook.Cache]
)

// clientMethods is implemented by clientState.
type clientMethods interface {
	Local() bool
	Config() Config
	Bus() *invalidation.Bus
	Check(ctx context.Context) []Finding
	AddCheck(look func(ctx context.Context) []Finding) (remove func())
	AllowContextKey(key any)
	Close() error
	Caches() []Untyped
	Stats() ClientStats
	InvalidateTags(ctx context.Context, tags ...string) error
	InvalidateAllTags(ctx context.Context) error
}

// cacheMethods is implemented by typedCache.
type cacheMethods[K comparable, V any] interface {
	Name() string
	Client() *Client
	Policy() Policy
	Stats() Stats
	Get(ctx context.Context, key K) (V, error)
	GetResult(ctx context.Context, key K) (Result[V], error)
	GetCached(ctx context.Context, key K) (V, error)
	Fetch(ctx context.Context, key K, load func(context.Context) (V, error)) (V, error)
	FetchUntil(ctx context.Context, key K, load func(context.Context) (V, time.Time, error)) (V, error)
	GetMany(ctx context.Context, keys []K) (map[K]V, error)
	FetchMany(ctx context.Context, keys []K, load Loader[K, V]) (map[K]V, error)
	Update(ctx context.Context, key K, write func(context.Context) (V, error)) (V, error)
	Set(ctx context.Context, key K, value V) error
	SetUntil(ctx context.Context, key K, value V, deadline time.Time) error
	SetMany(ctx context.Context, values map[K]V) error
	Invalidate(ctx context.Context, keys ...K) error
	InvalidateAll(ctx context.Context) error
	InvalidateText(ctx context.Context, key string) error
	Look(ctx context.Context, key string) KeyState
	Close() error
	Add(ctx context.Context, key K, value V) (added bool, err error)
	AddUntil(ctx context.Context, key K, value V, deadline time.Time) (added bool, err error)
	AddMany(ctx context.Context, values map[K]V) error
	Replace(ctx context.Context, key K, value V) (replaced bool, err error)
	ReplaceUntil(ctx context.Context, key K, value V, deadline time.Time) (replaced bool, err error)
	Extend(ctx context.Context, key K, deadline time.Time) (extended bool, err error)
	Take(ctx context.Context, key K) (V, error)
	Mismatches() []Mismatch
	Mode() Mode
	SetMode(mode Mode) error
}

// indexMethods is implemented by typedIndex.
type indexMethods[S comparable, V any] interface {
	Invalidate(ctx context.Context, keys ...S) error
	InvalidateAll(ctx context.Context) error
	Close() error
	GetMany(ctx context.Context, keys []S) (map[S]V, error)
	Get(ctx context.Context, key S) (V, error)
}

// stateOf returns the implementation of a client, or nil if it has none.
func stateOf(c *Client) *clientState {
	if c == nil {
		return nil
	}
	state, _ := c.impl.(*clientState)
	return state
}

// typedOf returns the implementation of a cache, or nil if it has none.
func typedOf[K comparable, V any](c *Cache[K, V]) *typedCache[K, V] {
	if c == nil {
		return nil
	}
	typed, _ := c.impl.(*typedCache[K, V])
	return typed
}
