// Package wrapped gives package tables the engine of a cache, for the methods in engine/function.go.
package wrapped

import (
	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/internal/cachehook"
)

// EngineOf is set by package cache.
var EngineOf func(cachehook.Cache) *engine.Engine
