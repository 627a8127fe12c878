// Package callstack tells a wrapped function of package tables what its caller is doing. Many data layers pass no context,
// so the code that matters runs inside one of these functions, which then has a frame on the goroutine's stack.
package callstack

import (
	"bytes"
	"runtime"
	"runtime/debug"
	"sync/atomic"
)

var (
	direct atomic.Int64 // calls of Direct in progress
	loads  atomic.Int64 // calls of Load in progress
)

// Direct calls f, which must not get cached results.
//
//go:noinline
func Direct(f func()) {
	direct.Add(1)
	defer direct.Add(-1)
	f()
}

// Load is Direct for the loader or the Update of a cache, which stores what f returns.
//
//go:noinline
func Load(f func()) {
	loads.Add(1)
	defer loads.Add(-1)
	f()
}

// Read calls f, which serves a request that only reads.
//
//go:noinline
func Read(f func()) { f() }

// Idle reports whether no goroutine is inside Direct or Load.
func Idle() bool { return direct.Load() == 0 && !Loading() }

// Loading reports whether any goroutine is inside Load.
func Loading() bool { return loads.Load() > 0 }

// Enclosing tells which functions of this package a goroutine is inside.
type Enclosing struct{ Direct, Load, Read bool }

var directFrame, loadFrame, readFrame = frameOf(Direct), frameOf(Load), frameOf(Read)

// frameOf returns the return address of such a function's call of its argument.
func frameOf(enclosing func(func())) uintptr {
	var address [1]uintptr
	enclosing(func() {
		runtime.Callers(2, address[:]) // skips Callers and this function
	})
	return address[0]
}

// Find returns those on the caller's stack. It takes a few microseconds.
func Find() (found Enclosing) {
	var frames [128]uintptr
	for skip := 0; ; skip += len(frames) {
		n := runtime.Callers(skip, frames[:])
		for _, frame := range frames[:n] {
			switch frame {
			case directFrame:
				found.Direct = true
			case loadFrame:
				found.Load = true
			case readFrame:
				found.Read = true
			}
		}
		if n < len(frames) {
			return found
		}
	}
}

// Goroutine returns the number of the calling goroutine, from the first line of its stack trace. It is slower than Find.
func Goroutine() uint64 {
	var trace [32]byte
	n := runtime.Stack(trace[:], false)
	return numberAfter(trace[:n], "goroutine ")
}

// Parent returns the number of the goroutine that has started the calling one, or 0. It is slower than Goroutine.
func Parent() uint64 {
	_, creator, _ := bytes.Cut(debug.Stack(), []byte("\ncreated by "))
	return numberAfter(creator, " in goroutine ")
}

// numberAfter returns the number that follows the first occurrence of a text in a trace, or 0.
func numberAfter(trace []byte, text string) (number uint64) {
	_, rest, _ := bytes.Cut(trace, []byte(text))
	for _, c := range rest {
		if c < '0' || c > '9' {
			break
		}
		number = 10*number + uint64(c-'0')
	}
	return number
}
