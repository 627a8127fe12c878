package tables

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/callstack"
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

// innerCalls collects the calls that an original function makes during one load.
type innerCalls struct {
	mu          sync.Mutex
	reads       reads // guarded by mu; nil once the load has returned
	unknownRows bool  // guarded by mu; no tag covers the rows of some call
}

// innerCallsKey is the context key of an *innerCalls.
type innerCallsKey struct{}

var (
	// loadingGoroutines maps the number of a goroutine to its *innerCalls, for the calls that lack the context.
	loadingGoroutines sync.Map
	runningLoads      atomic.Int64
)

// collectInnerCalls calls an original function through call. It returns what the wrapped functions below it have read.
func collectInnerCalls(ctx context.Context, call func(context.Context)) (inner reads, complete bool) {
	calls := &innerCalls{reads: reads{}}
	runningLoads.Add(1)
	defer runningLoads.Add(-1)
	goroutine := callstack.Goroutine()
	outer, nested := loadingGoroutines.Swap(goroutine, calls)
	if nested {
		defer loadingGoroutines.Store(goroutine, outer)
	} else {
		defer loadingGoroutines.Delete(goroutine)
	}
	callstack.Direct(func() { call(context.WithValue(ctx, innerCallsKey{}, calls)) })

	calls.mu.Lock()
	defer calls.mu.Unlock()
	inner = calls.reads
	calls.reads = nil
	return inner, !calls.unknownRows
}

// enclosingLoad returns the innerCalls of the load that the caller is part of, or nil.
func enclosingLoad(ctx context.Context) *innerCalls {
	if runningLoads.Load() == 0 {
		return nil
	}
	if calls, ok := ctx.Value(innerCallsKey{}).(*innerCalls); ok {
		return calls
	}
	found, _ := loadingGoroutines.Load(callstack.Goroutine())
	calls, _ := found.(*innerCalls)
	return calls
}

// record adds a call of an inner function, before its caller can modify the results. They are nil after a panic.
func (c *innerCalls) record(inner *function, key call, out []reflect.Value) {
	var read reads
	guard.Run(func() error {
		read = inner.readsOfInnerCall(key, out)
		return nil
	}, func(error) {}) // the inner function reports a panic when it is called for itself

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reads == nil {
		return
	}
	c.unknownRows = c.unknownRows || read == nil
	for r, more := range read {
		c.reads.add(r, more)
	}
}

// readsOfInnerCall returns nil if no tag covers the rows. Unlike an entry, it also covers the absence of a result.
func (f *function) readsOfInnerCall(key call, out []reflect.Value) reads {
	if out == nil {
		return nil
	}
	result := out[0].Interface()
	found := out[1].IsNil() && !isNil(result) && f.identifiesRows(key, result)
	all := reads{}
	for i, d := range f.dependencies {
		read := keys{unknown: true}
		if found || d.from == fromArgument {
			read = d.keysOf(key, result)
		}
		if d.from == fromArgument && read.null {
			return nil
		}
		all.add(f.rules[i], read)
	}
	return all
}

// inherit returns the tags of a result with inner calls, or nil if its own suffice. The tags of an entry in Redis must follow
// from its value, and those of another set do not reach it. The function must then declare such tables itself.
func (f *function) inherit(key call, result any, inner reads) (tags []string, cacheable bool) {
	all := reads{}
	var undeclared []string
	for r, read := range inner {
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
	for i, d := range f.dependencies {
		all.add(f.rules[i], d.keysOf(key, result))
	}
	for r, read := range all {
		tags = append(tags, r.tagsOfEntry(read, maxTagsEach(len(all)))...)
	}
	return tags, true
}
