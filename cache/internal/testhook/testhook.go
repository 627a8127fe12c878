// Package testhook gives the tests in cache/internal/suite access to the parts of a client and a cache.
//
// Package cache sets its variables. It imports this package, so their arguments cannot have precise types.
package testhook

import (
	"context"
	"sync"

	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/rollback"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/group"
)

// Client is the inside of a cache.Client.
type Client struct {
	Runtime *engine.Runtime
	Redis   *store.Redis    // nil under OpenLocal
	Marks   *rollback.Watch // nil without a bus, unless Redis is a cluster
	Repairs *group.Group
	Deletes *group.Group
	Members sync.Locker // guards the list of caches

	Poll             func(context.Context)
	MarkUnverified   func()
	CompleteDiscards func()
}

// Cache is the inside of a cache.Cache with keys of type K.
type Cache[K comparable] struct {
	Engine *engine.Engine
	Layout keys.Layout
	Keys   *keys.Encoder[K]
	Loader loading.Loader
}

var (
	// OfClient returns the inside of a *cache.Client.
	OfClient func(client any) Client
	// OfCache returns the inside of a *cache.Cache[K, V], as a Cache[K].
	OfCache func(cache any) any
)
