// Package guard runs user callbacks and converts their panics to errors.
package guard

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// PanicError reports that a function panicked or called runtime.Goexit. All callers that waited for the
// function receive the same error.
type PanicError struct {
	Value any    // the argument of panic
	Stack []byte // the stack of the goroutine that panicked
}

func (e *PanicError) Error() string { return fmt.Sprintf("panic: %v", e.Value) }

// Unwrap returns the panic value if it is an error.
func (e *PanicError) Unwrap() error {
	err, _ := e.Value.(error)
	return err
}

// errGoexit is the PanicError.Value for runtime.Goexit.
var errGoexit = errors.New("runtime.Goexit was called")

// Run calls f and passes its error to report exactly once. A panic or runtime.Goexit is reported as a
// *PanicError. A panic is recovered, whereas Goexit still ends the goroutine.
func Run(f func() error, report func(error)) {
	returned := false
	defer func() {
		if returned {
			return
		}
		value := recover()
		if value == nil {
			value = errGoexit
		}
		report(&PanicError{Value: value, Stack: debug.Stack()})
	}()
	err := f()
	returned = true
	report(err)
}
