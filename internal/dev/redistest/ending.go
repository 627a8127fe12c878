package redistest

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
)

// Ending is a context that is canceled at the nth call of Done or Err. It lets a test cancel a call at each
// point where the call checks its context.
type Ending struct {
	context.Context
	left atomic.Int64
	end  func()
}

// NewEnding returns a context that is canceled at its nth check.
func NewEnding(parent context.Context, n int) *Ending {
	ctx, cancel := context.WithCancel(parent)
	e := &Ending{Context: ctx, end: sync.OnceFunc(cancel)}
	e.left.Store(int64(n))
	return e
}

func (e *Ending) look() {
	if e.left.Add(-1) <= 0 {
		e.end()
	}
}

// Done counts as a check.
func (e *Ending) Done() <-chan struct{} {
	e.look()
	return e.Context.Done()
}

// Err counts as a check.
func (e *Ending) Err() error {
	e.look()
	return e.Context.Err()
}

// AtEachEnd repeats a call with a context that is canceled at its first check, then its second, and so on,
// until the call completes first. It returns the number of checks.
func AtEachEnd(t testing.TB, call func(ctx context.Context, n int)) (checks int) {
	t.Helper()
	const most = 1000
	for n := 1; n <= most; n++ {
		ctx := NewEnding(context.Background(), n)
		call(ctx, n)
		ended := ctx.Context.Err() != nil
		ctx.end()
		if !ended {
			return n - 1
		}
	}
	t.Fatalf("redistest: a call checks its context more than %d times", most)
	return most
}
