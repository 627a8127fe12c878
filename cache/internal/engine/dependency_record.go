package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/depend"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// recorder collects the reads that a loader makes for one key.
type recorder struct {
	owner   *Engine
	expires int64 // see loadScope.expires; set after finish

	mu      sync.Mutex // guards the remaining fields until finish has returned
	done    bool
	deps    *dependencies
	at      map[readID]int    // the positions in deps.list
	filling []<-chan struct{} // the fills of inner entries

	readLocalOnly  bool  // an inner cache has Policy.LocalOnly, so the store does not know when its values expire
	localOnlyUntil int64 // when the first of those does

	problem error // why the result must not be stored
	cyclic  bool  // a read, or one by an inner loader, has failed with ErrNested
}

type readID struct {
	engine   *Engine
	key      string
	byOrigin bool
}

// The reasons for which a read cannot become a dependency. errTransient needs no action, so it is not logged.
var (
	errTransient   = errors.New("a read failed, was stale or skipped its cache, or a key was read with two values")
	errTooMany     = fmt.Errorf("it has more than %d dependencies; exclude reads with cache.Untracked and use tags for them", MaxDependencies)
	errOtherClient = errors.New("belongs to another client; use one client, or exclude the read with cache.Untracked")
	errBypassed    = errors.New("was read under Bypass or InTx; exclude the read with cache.Untracked")
	errUnusedKey   = errors.New("has no row for a key, and no invalidation announces the row that takes it; set IndexHooks.NegativeTTL, or exclude the lookup with cache.Untracked and use a tag")
	errUncacheable = errors.New("does not store what was read, because of NegativeTTL, TTLFor, a deadline, MaxValueBytes or its codec")
)

// recorderOf returns the recorder for a read with ctx, or nil.
func recorderOf(ctx context.Context, m *mode.Mode) *recorder {
	if m.Tracked {
		if scope := enclosingLoad(ctx); scope != nil {
			return scope.reads
		}
	}
	return nil
}

// loadTracked calls the loader once per key, because the reads of a batch cannot be attributed to its keys.
func (e *Engine) loadTracked(scope *loadScope, loader Loader) Loaded {
	tracked := *mode.Of(scope)
	tracked.Tracked = true
	var foreign atomic.Int64
	load := func(key Key) Loaded {
		reads := &recorder{owner: e, deps: newDependencies()}
		one := &loadScope{Context: scope, outer: scope, depth: scope.depth, mode: &tracked, recent: scope.recent, reads: reads}
		out := e.loadAndClassify(one, loader, []Key{key})
		if one.askedRecent.Load() {
			scope.askedRecent.Store(true)
		}
		reads.finish()
		reads.expires = one.expires.Load()
		foreign.Add(int64(out.Foreign))
		if out.reads = reads; out.Err == nil {
			out.Results[0].reads = reads
		}
		return out
	}
	if len(scope.keys) == 1 {
		return load(scope.keys[0])
	}
	out := loadEach(scope, scope.keys, load)
	out.Foreign = int(foreign.Load())
	return out
}

// Observe tells the loader that ctx belongs to, if any, that it has read a key. byOrigin makes any invalidation of
// the key count as a change.
func (e *Engine) Observe(ctx context.Context, key Key, a *Answer, byOrigin bool) {
	m := mode.Of(ctx)
	if a.expires != 0 {
		enclosingLoad(ctx).expireBy(a.expires)
	}
	r := recorderOf(ctx, m)
	if r == nil {
		return
	}
	d, problem := e.dependencyOn(key, a, byOrigin)
	switch {
	case e.rt != r.owner.rt:
		problem = errOtherClient
	case m.Bypasses():
		problem = errBypassed
	}
	if problem != nil && problem != errTransient {
		problem = fmt.Errorf("the cache %q %w", e.Name, problem)
	}
	r.record(d, a, problem)
}

// ObserveLookupFailure is Observe for an index lookup that has returned no row.
func (e *Engine) ObserveLookupFailure(ctx context.Context, a *Answer) {
	problem := errTransient
	if a.Missing() {
		problem = fmt.Errorf("the index %q %w", e.Name, errUnusedKey)
	}
	if r := recorderOf(ctx, mode.Of(ctx)); r != nil {
		r.record(dependency{}, a, problem)
	}
}

// dependencyOn describes the entry that an answer came from or will be stored in.
func (e *Engine) dependencyOn(key Key, a *Answer, byOrigin bool) (d dependency, err error) {
	switch {
	case a.Stale, a.Uncached(), a.unencoded, byOrigin && a.Origin == 0, a.Err == ErrNotCached && !a.noEntry:
		return d, errTransient
	case a.noEntry:
		d.Digest = depend.NoEntry
	case a.Err != nil && a.Err != ErrNotFound:
		return d, errTransient
	case a.Row != nil && untrackable(a.Row.Tags): // the inner cache has logged the reason
		return d, errTransient
	case a.Row == nil || a.Row.Digest == 0:
		return d, errUncacheable
	default:
		if d.Digest = a.Row.Digest; byOrigin {
			d.Digest, d.ByOrigin = depend.WithOrigin(d.Digest, a.Origin), true
		}
		_, own := dependenciesOf(a.Row.Tags)
		if d.tags, d.Tagged = own.(*validity.Tagged); d.Tagged {
			d.Tags = d.tags.Hashes()
		}
	}
	physical, hash, err := e.keys.Encode(key)
	if err != nil {
		return d, errTransient
	}
	d.Cache, d.Key, d.engine, d.hash, d.stamp = e.Name, strings.Clone(physical[len(e.keys.Prefix):]), e, hash, packStamp(a.stamp)
	return d, nil
}

func (r *recorder) record(d dependency, a *Answer, problem error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.done {
		return
	}
	if r.cyclic = r.cyclic || errors.Is(a.Err, ErrNested) || a.reads.inCycle(); r.problem != nil {
		return
	}
	if r.problem = problem; problem != nil {
		return
	}
	r.addLocked(d)
	r.deps.until = min(r.deps.until, a.until)
	if d.engine.placeholders && (!r.readLocalOnly || a.until < r.localOnlyUntil) {
		r.readLocalOnly, r.localOnlyUntil = true, a.until
	}
	if a.filled != nil && !slices.Contains(r.filling, a.filled) {
		r.filling = append(r.filling, a.filled)
	}
	if a.noEntry {
		return
	}
	if inner, _ := dependenciesOf(a.Row.Tags); inner != nil {
		for i := range inner.list {
			d := &inner.list[i]
			r.addLocked(dependency{d.Item, d.engine, d.hash, atomic.LoadUint64(&d.stamp), d.tags})
		}
	}
}

func (r *recorder) addLocked(d dependency) {
	id := readID{d.engine, d.Key, d.ByOrigin}
	switch i, again := r.at[id]; {
	case again && r.deps.list[i].Digest != d.Digest:
		r.problem = errTransient
	case again:
	case len(r.deps.list) == MaxDependencies:
		r.problem = errTooMany
	default:
		if r.at == nil {
			r.at = map[readID]int{}
		}
		r.at[id], r.deps.list = len(r.deps.list), append(r.deps.list, d)
	}
}

// finish ends the recording and encodes the list. It is sorted, so that equal loads have equal digests.
func (r *recorder) finish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.done, r.at = true, nil
	d := r.deps
	if r.problem != nil {
		d.list, d.until = nil, 0
		return
	}
	slices.SortFunc(d.list, func(a, b dependency) int { return depend.Compare(&a.Item, &b.Item) })
	d.encoded = depend.Encode(len(d.list), func(i int) *depend.Item { return &d.list[i].Item })
}

// storable reports whether the result of a finished recording may be stored, and counts it otherwise.
func (r *recorder) storable() bool {
	if r.problem != nil {
		if r.owner.Counters.Untrackable.Add(1); r.problem != errTransient {
			r.owner.warnHook("the dependencies of a value cannot be tracked, so it is returned without being cached", r.problem)
		}
	}
	return r.problem == nil
}

// degraded reports whether a finished recording, which may be nil, includes a read that failed or was stale.
func (r *recorder) degraded() bool { return r != nil && r.problem == errTransient }

// inCycle reports whether the loader of a finished recording, which may be nil, had to do without a key of a cycle.
func (r *recorder) inCycle() bool { return r != nil && r.cyclic }

// awaitInnerFills waits until the entries that a load has read are stored. Until then, other processes would reject
// its results.
func awaitInnerFills(ctx context.Context, run *loadRun, keys int) {
	for i := range keys {
		if reads := run.at(i).reads; reads != nil {
			for _, filled := range reads.filling {
				awaitFill(ctx, filled)
			}
		}
	}
}
