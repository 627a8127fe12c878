package lock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/detach"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/transport"
)

// Flight is a distributed singleflight: concurrent callers with the same name, in any process, share
// one execution and its result. Results are not cached; use package cache for that.
type Flight[T any] struct {
	locker *Locker
	codec  codec.Codec[T]
	losses codec.Losses[T]
	warned sync.Once // about a result that cannot be encoded

	mu    sync.Mutex
	calls map[string]*flightCall[T] // guarded by mu
}

// NewFlight returns a Flight that uses a Locker from [New]. All processes must use the same type T.
// []byte and string results are sent unchanged, and others as JSON.
func NewFlight[T any](locker *Locker) (*Flight[T], error) {
	if locker == nil || len(locker.nodes) != 1 {
		return nil, fmt.Errorf("lock: %w", option.Refuse("the locker of a flight", "nil or a Redlock", "must be a locker returned by lock.New"))
	}
	return &Flight[T]{locker: locker, codec: codec.Default[T](), calls: map[string]*flightCall[T]{}}, nil
}

// PanicError reports that a function panicked or called runtime.Goexit. Waiting callers in the same
// process receive it.
type PanicError = guard.PanicError

// flightCall is one call of this process for a name.
type flightCall[T any] struct {
	cancel  context.CancelFunc
	waiters int           // guarded by the flight's mu
	done    chan struct{} // closed when value and err are set
	value   T
	err     error
}

// Do calls run, or shares the result of a concurrent call with the same name. Errors and panics reach
// only the callers in the executing process; another process then runs the function again. While Redis
// is unavailable, each process runs it once.
//
// The context passed to run has the first caller's values and is canceled when all local callers have
// returned.
func (f *Flight[T]) Do(ctx context.Context, name string, run func(context.Context) (T, error)) (T, error) {
	var zero T
	p, err := f.locker.place("flight:", name)
	if err == nil && run == nil {
		err = option.Refuse("the function", "nil", "a function is required")
	}
	if err == nil {
		err = errors.Join(ctx.Err(), f.locker.nested(ctx, p))
	}
	if err != nil {
		return zero, opError("flight", name, err)
	}
	c := f.join(ctx, p, run)
	select {
	case <-c.done:
		f.leave(p.lock, c)
		if c.err != nil {
			return zero, opError("flight", name, c.err)
		}
		return c.value, nil
	case <-ctx.Done():
		f.leave(p.lock, c)
		return zero, opError("flight", name, ctx.Err())
	}
}

// join returns the call for a name that is under way, or begins one.
func (f *Flight[T]) join(ctx context.Context, p place, run func(context.Context) (T, error)) *flightCall[T] {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c := f.calls[p.lock]; c != nil {
		c.waiters++
		return c
	}
	shared, cancel := f.locker.holds(detached(ctx), p, 0, nil)
	withValues := func(own context.Context) (T, error) { return run(detach.WithValues(own, ctx)) }
	c := &flightCall[T]{cancel: func() { cancel(context.Canceled) }, waiters: 1, done: make(chan struct{})}
	f.calls[p.lock] = c
	if !f.locker.work.Go(func() {
		defer context.AfterFunc(f.locker.open, func() { cancel(ErrClosed) })()
		guard.Run(func() (err error) { c.value, err = f.share(shared, p, withValues); return err }, func(err error) {
			if c.err = err; err != nil && context.Cause(shared) == ErrClosed {
				c.err = ErrClosed
			}
			f.end(p.lock, c)
		})
	}) {
		c.err = ErrClosed
		delete(f.calls, p.lock)
		close(c.done)
	}
	return c
}

// end hands out the result of a call. Who comes later begins a new one.
func (f *Flight[T]) end(key string, c *flightCall[T]) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.calls[key] == c {
		delete(f.calls, key)
	}
	close(c.done)
	c.cancel()
}

// leave takes a waiter away. The last one ends the call, and nobody joins it any more.
func (f *Flight[T]) leave(key string, c *flightCall[T]) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.waiters--; c.waiters == 0 {
		c.cancel()
		if f.calls[key] == c {
			delete(f.calls, key)
		}
	}
}

// keepResult is how long a result is kept for the callers that waited for it.
const keepResult = 10 * time.Second

// share runs the function under a lock, or waits for the result of who has that.
func (f *Flight[T]) share(ctx context.Context, p place, run func(context.Context) (T, error)) (v T, err error) {
	l := f.locker
	c, leave := l.waiters.byKey.Enter(p.lock)
	defer leave()
	timer := time.NewTimer(0)
	defer timer.Stop()
	owner := newOwner()
	waitedFor := uint64(0) // the fence of who was running it when we came
	for began := time.Now(); ; {
		lease, busy, err := l.attempt(ctx, p, owner, true)
		if errors.Is(err, ErrUnknown) { // the lost command may have taken the lock
			l.releaseBehind(p, owner, l.nodes)
		}
		switch {
		case err == nil:
			return f.lead(ctx, lease, waitedFor, run)
		case errors.Is(err, ErrClosed), ctx.Err() != nil:
			return v, err
		case !errors.Is(err, ErrBusy):
			return run(ctx) // Redis is of no help
		}
		l.waiters.listen(l.nodes, l.channel)
		// The message is a hint, and the timer the truth: the result is found a tenth late at the
		// worst.
		timer.Reset(min(busy.left, maxPoll, max(5*time.Millisecond, time.Since(began)/10)) + rand.N(time.Millisecond))
		select {
		case <-c.wake:
		case <-timer.C:
		case <-ctx.Done():
		}
		if waitedFor == 0 { // any result of that one, or of a later one, is new enough
			waitedFor = busy.fence
		}
		if v, ok := f.resultOf(ctx, p, waitedFor); ok {
			return v, nil
		}
	}
}

// lead runs the function, and leaves its result for the waiters. They are woken, and the lock is
// free, before anybody has the result: so a caller that asks after that runs the function again. If the lock
// is lost meanwhile, the result is not shared, and nothing else happens.
func (f *Flight[T]) lead(ctx context.Context, lease *Lease, waitedFor uint64, run func(context.Context) (T, error)) (v T, err error) {
	defer lease.Release(ctx) //nolint:errcheck // also if run ends its goroutine; the result stands without the lock
	if waitedFor != 0 {
		if v, ok := f.resultOf(ctx, lease.place, waitedFor); ok { // it came since we looked
			return v, nil
		}
	}
	ctx, cancel := f.locker.holds(ctx, lease.place, lease.fence, lease.ctx)
	defer cancel(context.Canceled)
	if v, err = run(ctx); err != nil {
		return v, err
	}
	if data, ok := f.encode(v); ok {
		lease.back.result, lease.back.keep = fmt.Sprintf("%d %s", lease.fence, data), keepResult
	}
	return v, nil
}

// encode encodes a result for other processes, and logs once if they cannot get all of it.
func (f *Flight[T]) encode(v T) (data []byte, ok bool) {
	log := f.locker.options.Logger
	var decoded T
	data, err := f.codec.Append(nil, v)
	if err == nil {
		decoded, err = f.codec.Decode(data)
	}
	if err != nil {
		f.warned.Do(func() {
			log.Warn("nearside: flight result cannot be shared as JSON; each process runs the function", "type", reflect.TypeFor[T](), "error", err)
		})
		return nil, false
	}
	for _, path := range f.losses.Compare(v, decoded) {
		log.Warn("nearside: JSON loses part of a flight result; other processes receive it incomplete", "type", reflect.TypeFor[T](), "lost", path)
	}
	return data, true
}

// resultOf reads what the holder of a fence, or a later one, has left.
func (f *Flight[T]) resultOf(ctx context.Context, p place, fence uint64) (v T, ok bool) {
	command := transport.NewCommand(ctx, "get", p.result)
	if f.locker.nodes[0].calls.Do(ctx, command) != nil {
		return v, false
	}
	text, err := command.Text()
	if err != nil { // redis.Nil too
		return v, false
	}
	number, data, _ := strings.Cut(text, " ")
	var of uint64
	if _, err := fmt.Sscan(number, &of); err != nil || of < fence {
		return v, false
	}
	v, err = f.codec.Decode([]byte(data))
	return v, err == nil
}
