package tables

import (
	"context"
	"fmt"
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

// innerReads is what the wrapped functions below a load have read.
type innerReads struct {
	reads       reads
	contexts    []innerContext // distinct
	uncacheable bool           // no tag covers the rows of some call, or its CacheKey has declined it
}

// innerContext is the CacheKey of an inner call's context.
type innerContext struct {
	function *function
	text     string
}

// innerCalls collects the calls that an original function makes during one load.
type innerCalls struct {
	mu         sync.Mutex
	innerReads // guarded by mu; zero once the load has returned
}

// innerCallsKey is the context key of an *innerCalls.
type innerCallsKey struct{}

var (
	// loadingGoroutines maps the number of a goroutine to its *innerCalls, for the calls that lack the context.
	loadingGoroutines sync.Map
	runningLoads      atomic.Int64
)

// collectInnerCalls calls an original function through call. It returns what the wrapped functions below it have read.
func collectInnerCalls(ctx context.Context, call func(context.Context)) (inner innerReads) {
	calls := &innerCalls{innerReads: innerReads{reads: reads{}}}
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
	inner = calls.innerReads
	calls.innerReads = innerReads{}
	return inner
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

// innerCall is a call of an inner function before it has begun.
type innerCall struct {
	innerContext
	selections []selection // nil if it must not be cached
}

func (f *function) innerCallOf(ctx context.Context, passed []reflect.Value) (inner innerCall) {
	inner.function = f
	guard.Run(func() (err error) {
		inner.text, err = f.textOfContext(ctx)
		if err == nil {
			_, err = f.valuesOf(passed)
		}
		if err == nil {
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
	if inner.text != "" && !slices.Contains(c.contexts, inner.innerContext) {
		c.contexts = append(c.contexts, inner.innerContext)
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
		r, read := f.rules[i], keys{unknown: true}
		if found || d.from == fromArgument {
			r, read = f.rowsOf(i, selections, result)
		}
		if d.from == fromArgument && read.null {
			return nil
		}
		all.add(r, read)
	}
	return all
}

// isCoveredBy reports whether the key of an outer call tells apart the contexts that an inner function does.
func (c innerContext) isCoveredBy(outer call) bool {
	onlyDeclines := c.function.contextKey.output.Size() == 0
	return c.text == outer.ofContext || onlyDeclines && outer.ofContext != ""
}

// inherit returns the tags of a result with inner calls, or nil if its own suffice. The tags of an entry in Redis must follow
// from its value, and those of another set do not reach it. The function must then declare such tables itself.
func (f *function) inherit(key call, result any, inner innerReads) (tags []string, cacheable bool) {
	for _, c := range inner.contexts {
		if !c.isCoveredBy(key) {
			f.refuse(fmt.Sprintf("it calls the function %q, whose CacheKey for the context it lacks", c.function.name), "pass the same CacheKey for the outer function")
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
		all.add(f.rowsOf(i, key.selections, result))
	}
	for r, read := range all {
		tags = append(tags, r.tagsOfEntry(read, maxTagsEach(len(all)))...)
	}
	return tags, true
}
