package tables

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/internal/guard"
)

// A result also depends on the rows of the wrapped functions that were called for it.

// reads holds the keys that a result depends on, for each rule.
type reads map[*rule]keys

func (r reads) add(to *rule, more keys) {
	all := r[to]
	all.merge(more)
	r[to] = all
}

// innerReads is what the wrapped functions below a load have read.
type innerReads struct {
	reads       reads
	keyed       []*function // those with a CacheKey for the context; distinct
	uncacheable bool        // no tag covers the rows of some call, or its CacheKey has declined it
}

// innerCalls collects the calls that an original function makes during one load.
type innerCalls struct {
	mu         sync.Mutex
	innerReads // guarded by mu; zero once the load has returned
}

// collectInnerCalls calls an original function through call. It returns what the wrapped functions below it have read.
func collectInnerCalls(ctx context.Context, call func(context.Context)) (inner innerReads) {
	calls := &innerCalls{innerReads: innerReads{reads: reads{}}}
	caller.RunFor(ctx, caller.Loader, calls, call)

	calls.mu.Lock()
	defer calls.mu.Unlock()
	inner = calls.innerReads
	calls.innerReads = innerReads{}
	return inner
}

// enclosingLoad returns the innerCalls of the load that the caller is part of, or nil.
func enclosingLoad(ctx context.Context) *innerCalls {
	calls, _ := caller.Of(ctx).Calls().(*innerCalls)
	return calls
}

// innerCall is a call of an inner function before it has begun.
type innerCall struct {
	function   *function
	selections []selection // nil if it must not be cached
}

func (f *function) innerCallOf(ctx context.Context, passed []reflect.Value) (inner innerCall) {
	inner.function = f
	guard.Run(func() error {
		_, _, err := f.identify(ctx, passed)
		if !mayBeTransaction(err) {
			inner.selections = f.selectionsOf(passed)
		}
		return nil
	}, func(error) {}) // the inner function reports a panic when it is called for itself
	return inner
}

// record adds a call, before its caller can modify the results. They are nil after a panic.
func (c *innerCalls) record(inner innerCall, out []reflect.Value) {
	var read reads
	guard.Run(func() error {
		read = inner.function.readsOfInnerCall(inner.selections, out)
		return nil
	}, func(error) {})

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reads == nil {
		return
	}
	c.uncacheable = c.uncacheable || read == nil
	for r, more := range read {
		c.reads.add(r, more)
	}
	if len(inner.function.contextKeys) > 0 && !slices.Contains(c.keyed, inner.function) {
		c.keyed = append(c.keyed, inner.function)
	}
}

// readsOfInnerCall returns nil if no tag covers the rows. Unlike an entry, it also covers the absence of a result.
func (f *function) readsOfInnerCall(selections []selection, out []reflect.Value) reads {
	if out == nil || selections == nil {
		return nil
	}
	result := f.resultOf(out)
	found := errorOf(out) == nil && !f.findsNothing(out) && f.identifiesRows(selections, result)
	all := reads{}
	for i, d := range f.dependencies {
		if found || d.from == fromArgument {
			f.addRows(all, i, selections, result)
		} else {
			all.add(f.rules[i], keys{unknown: true})
		}
	}
	return all
}

func (f *function) lacksContextKey(k *keyFunc) bool {
	return !slices.ContainsFunc(f.contextKeys, func(own *keyFunc) bool { return own.identity == k.identity })
}

// inherit returns the tags of a result with inner calls, or nil if its own suffice. The tags of an entry in Redis must follow
// from its value, and those of another set do not reach it. The function must then declare such tables itself.
func (f *function) inherit(key call, result any, inner innerReads) (tags []string, cacheable bool) {
	for _, called := range inner.keyed {
		if f.hasContext && slices.ContainsFunc(called.contextKeys, f.lacksContextKey) {
			f.refuse(fmt.Sprintf("it calls the function %q, whose CacheKey for the context it lacks", called.name), "also pass that option for the outer function")
			return nil, false
		}
	}
	all := reads{}
	var undeclared []string
	for r, read := range inner.reads {
		f.ignore(r.ignore)
		declaresTable := func(own *rule) bool { return maybeSameTable(own.table, r.table) }
		switch {
		case !f.shared && r.set == f.set:
			all.add(r, read)
		case !slices.ContainsFunc(f.rules, declaresTable):
			undeclared = append(undeclared, r.table)
		}
	}
	if len(undeclared) > 0 {
		slices.Sort(undeclared)
		f.refuse("it calls a wrapped function that reads "+strings.Join(slices.Compact(undeclared), " and ")+", whose declarations apply neither with tables.Shared nor in another set",
			"repeat those declarations for the outer function")
		return nil, false
	}
	if len(all) == 0 {
		return nil, true
	}
	for i := range f.dependencies {
		f.addRows(all, i, key.selections, result)
	}
	for r, read := range all {
		tags = append(tags, r.tagsOfEntry(read, maxTagsEach(len(all)))...)
	}
	return tags, true
}
