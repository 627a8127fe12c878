// Package wrapped gives package tables the engine of a cache. That package calls the methods in engine/function.go. Before the
// first read, it also sets Values.Cost, Values.OnUntracked, the delegate of the auditor and the budget of the local tier.
package wrapped

import (
	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/internal/cachehook"
)

// EngineOf is set by package cache.
var EngineOf func(cachehook.Cache) *engine.Engine
