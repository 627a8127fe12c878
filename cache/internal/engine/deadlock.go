package engine

import (
	"context"
	"errors"
	"reflect"
	"sync"

	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// Loads can wait for each other although the data has no cycle: a batch completes as a whole, so two batches
// deadlock if each needs one key of the other, and so does a batch that needs one of its own. A loader
// therefore records each load that it waits for. If a wait would close a cycle, the loader loads that key
// separately. A cycle in the data then ends at a key that its own chain is loading alone, with ErrNested.

// errWouldDeadlock tells a caller to load its key with loadSeparately. It never reaches the application.
var errWouldDeadlock = errors.New("cache: waiting for this load would deadlock")

// waitGraph guards loadGroup.waitsFor. It is global because loaders can read the caches of other clients.
var waitGraph sync.Mutex

// beginWait records that the loads around s wait for another one, until end is called. It reports false if
// that would deadlock. s may be nil.
func (s *loadScope) beginWait(other *loadGroup) (end func(), ok bool) {
	if s == nil {
		return func() {}, true
	}
	chain := map[*loadGroup]bool{}
	for ; s != nil; s = s.outer {
		if s.group != nil && !s.ended.Load() {
			chain[s.group] = true
		}
	}
	waitGraph.Lock()
	defer waitGraph.Unlock()
	if other.reaches(chain, map[*loadGroup]bool{}) {
		return nil, false
	}
	for l := range chain {
		if l.waitsFor == nil {
			l.waitsFor = map[*loadGroup]int{}
		}
		l.waitsFor[other]++
	}
	return func() {
		waitGraph.Lock()
		defer waitGraph.Unlock()
		for l := range chain {
			if l.waitsFor[other]--; l.waitsFor[other] == 0 {
				delete(l.waitsFor, other)
			}
		}
	}, true
}

// reaches reports whether l is one of the targets or waits for one. waitGraph must be held.
func (l *loadGroup) reaches(targets, visited map[*loadGroup]bool) bool {
	if targets[l] {
		return true
	}
	visited[l] = true
	for next := range l.waitsFor {
		if !visited[next] && next.reaches(targets, visited) {
			return true
		}
	}
	return false
}

// separateKey identifies the result of a separate load in loadScope.separate.
type separateKey struct {
	engine   *Engine
	key      any // the key itself, not a pointer
	bypassed bool
}

// loadSeparately loads a key for one loader, in that loader's goroutine and slot. The result is not stored,
// because the load that could not be awaited will store the key. It is only remembered by the nearest shared
// load, which began before it, so that rows with common ancestors do not cause exponential work.
func (e *Engine) loadSeparately(ctx context.Context, loader Loader, op *Op) *Answer {
	owner, id := enclosingLoad(ctx), separateKey{e, reflect.ValueOf(op.Key).Elem().Interface(), mode.Of(ctx).Bypasses()}
	for owner.group == nil && owner.outer != nil {
		owner = owner.outer
	}
	if known, ok := owner.separate.Load(id); ok && !owner.ended.Load() {
		return known.(*Answer)
	}
	before, _ := e.Validity.Snapshot(op.Hash)
	e.loadWithLagLimit(ctx, loader, op)
	a := op.Result
	if a.stamp = before.Stamp; (a.Err == nil || a.Err == ErrNotFound) && !id.bypassed {
		e.prepareEntry(op.Key, &store.Fill{TTL: e.negativeTTL(false)}, a, before.Tags)
	}
	if a.describesRow() {
		owner.separate.Store(id, a)
	} else if errors.Is(a.Err, ErrNested) {
		a.Err = ErrNested // the errors of all paths through a cycle would grow exponentially
		owner.separate.Store(id, a)
	}
	return a
}
