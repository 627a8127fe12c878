package engine

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/local"
)

// Modes switches a cache and its indexes between on, shadow and off. A mode changes only which reads a call consists
// of; see Engine.Read. Writes and invalidations are the same in every mode, so a switch has nothing to clear or to
// announce.
type Modes struct {
	tiers  *tiers.Tiers
	served atomic.Pointer[local.Tier] // the local tier while the cache is on, so that a hit needs no further check

	mu        *sync.Mutex  // shared by the caches of a client, because an index changes together with its rows
	chosen    base.Rollout // guarded by mu
	suspended bool         // guarded by mu
	isIndex   bool         // guarded by mu
	indexes   []*Engine    // guarded by mu
}

// Set sets the mode, and reports whether that has changed it. An index ignores it.
func (m *Modes) Set(r base.Rollout) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.isIndex {
		return false
	}
	changed = m.chosen != r
	m.chosen = r
	m.applyLocked()
	return changed
}

// Chosen returns the mode that applies unless the cache is suspended.
func (m *Modes) Chosen() base.Rollout {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.chosen
}

// SetSuspended sets whether the cache is off regardless of its chosen mode.
func (m *Modes) SetSuspended(suspended bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.suspended = suspended
	m.applyLocked()
}

// AddIndex makes an index of this cache follow its mode.
func (m *Modes) AddIndex(index *Engine) {
	m.mu.Lock()
	defer m.mu.Unlock()
	index.Modes.isIndex = true
	m.indexes = slices.DeleteFunc(m.indexes, (*Engine).Stopped)
	m.indexes = append(m.indexes, index)
	m.applyLocked()
}

// IsIndex reports whether the mode follows that of another cache.
func (m *Modes) IsIndex() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.isIndex
}

func (m *Modes) openIndexes() []*Engine {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(m.indexes), (*Engine).Stopped)
}

func (m *Modes) applyLocked() {
	r := m.chosen
	if m.suspended {
		r = base.RolloutOff
	}
	served := m.tiers.Local
	ofIndexes := base.RolloutOn
	if r != base.RolloutOn {
		served = nil
		ofIndexes = base.RolloutOff // their entries become outdated without an invalidation, so comparing them proves nothing
	}

	m.tiers.RecordRollout(r)
	m.served.Store(served)
	for _, index := range m.indexes {
		index.Modes.chosen = ofIndexes
		index.Modes.applyLocked()
	}
}
