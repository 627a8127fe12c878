// Package wrapped gives package tables the engine of a cache. That package calls the methods in engine/function.go. Before the
// first read, it also sets Values.Cost, FollowsFeed, the delegate of the auditor and the budget of the local tier.
package wrapped

import (
	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/internal/cachehook"
	"github.com/go-nearside/nearside/internal/hook"
)

// Cache is what the internal side of a cache adds to cachehook.Cache, whose package cannot import the engine.
type Cache interface{ WrappedEngine() *engine.Engine }

// EngineOf returns the engine of a *cache.Cache.
func EngineOf(cache hook.Public[cachehook.Cache]) *engine.Engine {
	return hook.Of(cache).(Cache).WrappedEngine()
}
