package loading

import (
	"slices"
	"sync"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// Loads can wait for each other although the data has no cycle: a batch completes as a whole, so two batches
// deadlock if each needs one key of the other, and so does a batch that needs one of its own. A loader
// therefore records each load that it waits for. If a wait would close a cycle, the loader loads that key
// separately. A cycle in the data then ends at a key that its own chain is loading alone, with ErrNested.

// waitGraph guards Group.waitsFor. It is global because loaders can read the caches of other clients.
var waitGraph sync.Mutex

// BeginWait records that the loads around s wait for another one, until end is called. It reports false if that could
// deadlock.
func (s *Scope) BeginWait(other *Group) (end func(), ok bool) {
	if s == nil {
		return func() {}, true
	}
	chain := map[*Group]bool{}
	for ; s != nil; s = s.outer {
		if s.foundTx.Load() { // the other load may be waiting for its turn
			return nil, false
		}
		if s.group != nil && !s.ended.Load() {
			chain[s.group] = true
		}
	}

	waitGraph.Lock()
	defer waitGraph.Unlock()
	if other.reaches(chain, map[*Group]bool{}) {
		return nil, false
	}
	for g := range chain {
		if g.waitsFor == nil {
			g.waitsFor = map[*Group]int{}
		}
		g.waitsFor[other]++
	}
	return func() { endWait(chain, other) }, true
}

func endWait(chain map[*Group]bool, other *Group) {
	waitGraph.Lock()
	defer waitGraph.Unlock()
	for g := range chain {
		g.waitsFor[other]--
		if g.waitsFor[other] == 0 {
			delete(g.waitsFor, other)
		}
	}
}

// reaches reports whether g is one of the targets or waits for one. waitGraph must be held.
func (g *Group) reaches(targets, visited map[*Group]bool) bool {
	if targets[g] {
		return true
	}
	visited[g] = true
	for next := range g.waitsFor {
		if !visited[next] && next.reaches(targets, visited) {
			return true
		}
	}
	return false
}

// IsLoading reports whether s or a load around it is loading a key of this cache, and whether one of them loads
// nothing else.
func (r *Runner) IsLoading(s *Scope, key base.Key) (loading, alone bool) {
	isKey := func(other base.Key) bool { return r.Keys.Equal(key, other) }
	for ; s != nil; s = s.outer {
		if s.runner != r || s.ended.Load() {
			continue
		}
		if !slices.ContainsFunc(s.keys, isKey) {
			continue
		}
		if len(s.keys) == 1 {
			return true, true
		}
		loading = true
	}
	return loading, false
}

// Remember keeps the result of a separate load for Recall. The nearest shared load holds it, because that began before
// it. s must not be nil.
func (s *Scope) Remember(id, result any) { s.nearestShared().remembered.Store(id, result) }

// Recall returns the result that Remember has kept under an id, while its load is running. s must not be nil.
func (s *Scope) Recall(id any) (result any, ok bool) {
	owner := s.nearestShared()
	result, ok = owner.remembered.Load(id)
	return result, ok && !owner.ended.Load()
}

// nearestShared returns the innermost shared load around s, or the outermost load if none is shared.
func (s *Scope) nearestShared() *Scope {
	for s.group == nil && s.outer != nil {
		s = s.outer
	}
	return s
}
