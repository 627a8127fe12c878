package tables

import (
	"context"
	"runtime"
	"slices"
)

// Two kinds of code must reach the database through the wrapped functions that they call:
//
//   - The handler of an unsafe request may save what it has read, including the columns that a declaration ignores.
//   - A wrapped function holds one of the MaxLoads, so waiting for another could deadlock.
//
// Many data layers pass no context, so such code is recognized by a frame on the caller's stack. The context is marked too,
// for the goroutines that the code starts.

// directKey is the context key of that mark.
type directKey struct{}

// directly calls f. The wrapped functions that f calls, in this goroutine or with its context, call their originals.
//
//go:noinline
func directly(ctx context.Context, f func(context.Context)) {
	f(context.WithValue(ctx, directKey{}, true))
}

// directFrame is the return address of the call of f in directly.
var directFrame = func() uintptr {
	var address [1]uintptr
	directly(context.Background(), func(context.Context) {
		runtime.Callers(2, address[:]) // skips Callers and this function
	})
	return address[0]
}()

// isDirect reports whether the caller is inside directly.
func isDirect(ctx context.Context) bool {
	if ctx.Value(directKey{}) != nil {
		return true
	}
	var frames [128]uintptr
	for skip := 0; ; skip += len(frames) {
		n := runtime.Callers(skip, frames[:])
		if slices.Contains(frames[:n], directFrame) {
			return true
		}
		if n < len(frames) {
			return false
		}
	}
}
