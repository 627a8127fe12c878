package mode

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/nesting"
)

// Tx collects the invalidations of a database transaction.
type Tx struct {
	Outer *Tx
	// Before has the context values from before the outermost scope began.
	Before context.Context

	finished atomic.Bool // written under mu
	mu       sync.Mutex
	targets  []*target // guarded by mu; in order of first use
}

// Target describes a cache or tag set.
type Target struct {
	Queue *pending.Queue
	Tags  bool
	// Submit sends invalidations, like Queue.Submit.
	Submit func(ctx context.Context, queue *pending.Queue, keys []string) []error
}

type target struct {
	Target
	keys map[string]struct{} // nil means everything
	err  error
}

// Open reports whether t or a scope around it is unfinished. t may be nil.
func (t *Tx) Open() bool {
	for ; t != nil; t = t.Outer {
		if !t.finished.Load() {
			return true
		}
	}
	return false
}

// Collect records an invalidation and reports whether Finish will send it. Outer scopes record it
// too, because t may be a savepoint whose changes are not visible until they commit.
func (t *Tx) Collect(to Target, keys []string) bool {
	if t.Outer != nil {
		t.Outer.Collect(to, keys)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.finished.Load() {
		return false
	}
	i := slices.IndexFunc(t.targets, func(set *target) bool { return set.Queue == to.Queue })
	if i < 0 {
		i = len(t.targets)
		t.targets = append(t.targets, &target{Target: to, keys: map[string]struct{}{}})
	}
	set := t.targets[i]
	if set.keys != nil {
		for _, key := range keys {
			set.keys[key] = struct{}{}
		}
	}
	if len(keys) == 0 || len(set.keys) > to.Queue.MaxKeys {
		set.keys = nil
	}
	return true
}

// Finish sends the collected invalidations, keys before tags.
func (t *Tx) Finish(ctx context.Context) (err error) {
	t.mu.Lock()
	t.finished.Store(true)
	targets := t.targets
	t.targets = nil
	t.mu.Unlock()
	mostTags := 0
	for _, set := range targets {
		if set.Tags {
			mostTags = max(mostTags, len(set.keys))
		}
	}
	for range nesting.Rounds(len(targets), mostTags) {
		for _, tags := range []bool{false, true} {
			var sends sync.WaitGroup
			for _, set := range targets {
				if set.Tags == tags && store.Applied(set.err) { // otherwise its queue is retrying
					sends.Go(func() { set.err = pending.Worst(set.Submit(ctx, set.Queue, slices.Collect(maps.Keys(set.keys)))) })
				}
			}
			sends.Wait()
		}
	}
	for _, set := range targets {
		err = errlist.Join(err, set.err)
	}
	return err
}
