package loading

import (
	"context"
	"sync"

	"github.com/go-nearside/nearside/cache/internal/lookups"
)

// A transaction runs one query at a time, but the calls of a loader for one batch are concurrent. Whether their context has a
// transaction is known only once one of them looks it up, so that lookup waits until no other call has the transaction.

// turn is held by the call that has the transaction. The zero value is ready to use.
type turn struct {
	create sync.Once
	taken  chan struct{}
}

// run calls f with a context that takes the turn for a transaction, and keeps it until f returns. If ctx ends during that wait,
// the lookup finds nothing, and run returns the error of ctx, which must replace the result of f.
func (t *turn) run(ctx context.Context, f func(context.Context)) (err error) {
	call := &turnContext{Context: ctx, turn: t}
	defer func() { err = call.leave() }()
	f(call)
	return nil
}

type turnContext struct {
	context.Context
	turn *turn

	asked sync.Once // sets the remaining fields
	holds bool
	err   error
}

func (c *turnContext) Value(key any) any {
	value := c.Context.Value(key)
	if !lookups.IsTransaction(value) {
		return value
	}
	c.asked.Do(c.take)
	if c.err != nil {
		return nil
	}
	return value
}

func (c *turnContext) take() {
	c.turn.create.Do(func() { c.turn.taken = make(chan struct{}, 1) })
	select {
	case c.turn.taken <- struct{}{}: // even if the context has ended
		c.holds = true
		return
	default:
	}

	select {
	case c.turn.taken <- struct{}{}:
		c.holds = true
	case <-c.Done():
		c.err = c.Err()
	}
}

func (c *turnContext) leave() error {
	c.asked.Do(func() {}) // a goroutine that outlives the call takes no turn
	if c.holds {
		<-c.turn.taken
	}
	return c.err
}
