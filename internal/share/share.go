// Package share lets concurrent callers share the next call of a function. Unlike with singleflight, a caller never
// receives the result of a call that began before it arrived.
package share

import (
	"context"
	"errors"
)

// ErrStopped means that Serve has returned.
var ErrStopped = errors.New("stopped")

// Calls connects the callers of Do with one goroutine that runs Serve.
type Calls[T any] struct {
	waiting chan chan<- result[T]
	stopped chan struct{}
}

type result[T any] struct {
	value T
	err   error
}

// New returns Calls that wait for Serve.
func New[T any]() *Calls[T] {
	return &Calls[T]{waiting: make(chan chan<- result[T]), stopped: make(chan struct{})}
}

// Serve calls f whenever callers are waiting, until ctx is done. It must be called only once.
func (c *Calls[T]) Serve(ctx context.Context, f func(context.Context) (T, error)) {
	defer close(c.stopped)
	for {
		select {
		case first := <-c.waiting:
			callers := c.takeOthers(first)
			value, err := f(ctx)
			for _, caller := range callers {
				caller <- result[T]{value, err}
			}
		case <-ctx.Done():
			return
		}
	}
}

func (c *Calls[T]) takeOthers(callers ...chan<- result[T]) []chan<- result[T] {
	for {
		select {
		case caller := <-c.waiting:
			callers = append(callers, caller)
		default:
			return callers
		}
	}
}

// Do returns the result of the next call that begins.
func (c *Calls[T]) Do(ctx context.Context) (value T, err error) {
	reply := make(chan result[T], 1)
	select {
	case c.waiting <- reply:
	case <-c.stopped:
		return value, ErrStopped
	case <-ctx.Done():
		return value, ctx.Err()
	}
	select {
	case r := <-reply:
		return r.value, r.err
	case <-ctx.Done():
		return value, ctx.Err()
	}
}
