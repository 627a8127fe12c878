package enginetest

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// ErrInjected is a failure that a test has caused.
var ErrInjected = errors.New("injected failure")

// Equal checks a value.
func Equal[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// Is checks that an error wraps another one, or that both are nil.
func Is(t testing.TB, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got error %v, want %v", got, want)
	}
}

// margin covers the tick by which a copy expires early, and the assumed drift of the server's clock.
const margin = 100 * time.Millisecond

// Near checks a time on the client's clock against an offset from now.
func (c *Cache) Near(what string, got servertime.Client, want time.Duration) {
	c.t.Helper()
	if d := got.Sub(c.Now()); (d - want).Abs() > margin {
		c.t.Errorf("%s: %v from now, want %v", what, d, want)
	}
}

// Running is a function in another goroutine.
type Running[T any] struct {
	t      testing.TB
	done   chan struct{}
	result T
}

// Start calls f in another goroutine, and waits until that has returned or is blocked.
func Start[T any](t testing.TB, f func() T) *Running[T] {
	r := &Running[T]{t: t, done: make(chan struct{})}
	go func() {
		defer close(r.done)
		r.result = f()
	}()
	synctest.Wait()
	return r
}

// Done reports whether the function returns without the time advancing.
func (r *Running[T]) Done() bool {
	synctest.Wait()
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// Result returns the result, which must be available without the time advancing.
func (r *Running[T]) Result() T {
	r.t.Helper()
	if !r.Done() {
		r.t.Fatal("the call is still blocked")
	}
	return r.result
}
