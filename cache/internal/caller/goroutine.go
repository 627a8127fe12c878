package caller

import (
	"context"
	"reflect"
	"runtime/pprof"
	"sync"
	"unsafe"
)

// A goroutine is marked by the address of its profiler labels, which the goroutines that it starts inherit. The labels themselves
// stay the same. Code that sets other labels, as pprof.Do does, removes the mark.

// The Go project keeps these two functions for other packages; see https://go.dev/issue/67401.

//go:linkname labels runtime/pprof.runtime_getProfLabel
func labels() unsafe.Pointer

//go:linkname setLabels runtime/pprof.runtime_setProfLabel
func setLabels(unsafe.Pointer)

// marks maps the address of a goroutine's labels to its *Scope, while that is running.
var marks sync.Map

// markGoroutine gives the current goroutine a copy of its labels, which stands for a scope until unmark is called.
func markGoroutine(s *Scope) (unmark func()) {
	previous := labels()
	copied := reflect.New(labelsType)
	if previous != nil {
		copied.Elem().Set(reflect.NewAt(labelsType, previous).Elem())
	}
	mark := copied.UnsafePointer()
	marks.Store(mark, s)
	setLabels(mark)
	return func() {
		setLabels(previous)
		marks.Delete(mark)
	}
}

// scopeOfGoroutine returns the scope of the current goroutine, or nil.
func scopeOfGoroutine() *Scope {
	mark := labels()
	if mark == nil {
		return nil
	}
	found, _ := marks.Load(mark)
	s, _ := found.(*Scope)
	return s
}

// labelsType is the unexported type in which package pprof keeps labels, both in a context and in a goroutine.
var labelsType = func() reflect.Type {
	asked := &askedKey{Context: context.Background()}
	labeled := pprof.WithLabels(asked, pprof.Labels())
	return reflect.TypeOf(labeled.Value(asked.key)).Elem()
}()

// askedKey is a context that keeps the last key that was looked up.
type askedKey struct {
	context.Context
	key any
}

func (c *askedKey) Value(key any) any {
	c.key = key
	return nil
}
