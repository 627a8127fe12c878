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
	"github.com/go-nearside/nearside/internal/deepcopy"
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
	copier *deepcopy.Values[T] // nil if an assignment copies a result
	warned sync.Once           // warns about a result that JSON does not preserve

	mu    sync.Mutex
	calls map[string]*flightCall[T] // guarded by mu
}

// NewFlight returns a Flight that uses a Locker from [New]. All processes must use the same type T.
// []byte and string results are sent unchanged, and others as JSON. If that would change a result, each
// process runs the function instead. Tag a field `nearside:"transient"` if other processes do not need it.
func NewFlight[T any](locker *Locker) (*Flight[T], error) {
	if locker == nil || len(locker.nodes) != 1 {
		return nil, fmt.Errorf("lock: %w", option.Refuse("the locker of a flight", "nil or a Redlock", "must be a locker returned by lock.New"))
	}
	return &Flight[T]{locker: locker, codec: codec.Default[T](), copier: deepcopy.For[T](), calls: map[string]*flightCall[T]{}}, nil
}

// PanicError reports that a function panicked or called runtime.Goexit. Waiting callers in the same
// process receive it. It unwraps to the panic's value if that is an error. Its fields are:
//
//	Value any    // the argument of panic
//	Stack []byte // the stack of the goroutine that panicked
type PanicError = guard.PanicError

// flightCall is the execution that the local callers of one name share.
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
// Each caller gets its own copy of the result, unless that has locks, functions or channels and JSON does not preserve it.
//
// The context passed to run has the first caller's values and is canceled when all local callers have
// returned.
func (f *Flight[T]) Do(ctx context.Context, name string, run func(context.Context) (T, error)) (T, error) {
	var zero T
	p, err := f.locker.spec("flight:", name)
	if err == nil && run == nil {
		err = option.Refuse("the function", "nil", "a function is required")
	}
	if err == nil {
		err = errors.Join(ctx.Err(), f.locker.checkNested(ctx, p))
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
		return f.copyOf(c.value), nil
	case <-ctx.Done():
		f.leave(p.lock, c)
		return zero, opError("flight", name, ctx.Err())
	}
}

// join returns the call in progress for a name, or starts one.
func (f *Flight[T]) join(ctx context.Context, p lockSpec, run func(context.Context) (T, error)) *flightCall[T] {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c := f.calls[p.lock]; c != nil {
		c.waiters++
		return c
	}
	shared, cancel := f.locker.withHolder(detached(ctx), p, 0, nil)
	withValues := func(own context.Context) (T, error) { return run(detach.WithValues(own, ctx)) }
	c := &flightCall[T]{cancel: func() { cancel(context.Canceled) }, waiters: 1, done: make(chan struct{})}
	f.calls[p.lock] = c
	if !f.locker.work.Go(func() {
		defer context.AfterFunc(f.locker.open, func() { cancel(ErrClosed) })()
		guard.Run(func() (err error) { c.value, err = f.share(shared, p, withValues); return err }, func(err error) {
			c.err = err
			if err != nil && context.Cause(shared) == ErrClosed {
				c.err = ErrClosed
			}
			f.finish(p.lock, c)
		})
	}) {
		c.err = ErrClosed
		delete(f.calls, p.lock)
		close(c.done)
	}
	return c
}

// finish publishes the result of a call. Later callers start a new one.
func (f *Flight[T]) finish(key string, c *flightCall[T]) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.calls[key] == c {
		delete(f.calls, key)
	}
	close(c.done)
	c.cancel()
}

// leave removes a waiter. The last one cancels the call and unregisters it, so that new callers do not join a
// canceled call.
func (f *Flight[T]) leave(key string, c *flightCall[T]) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c.waiters--
	if c.waiters == 0 {
		c.cancel()
		if f.calls[key] == c {
			delete(f.calls, key)
		}
	}
}

// keepResult is how long a result is kept for the callers that waited for it.
const keepResult = 10 * time.Second

// share runs the function under the lock, or waits for the result of the lock's holder.
func (f *Flight[T]) share(ctx context.Context, p lockSpec, run func(context.Context) (T, error)) (v T, err error) {
	l := f.locker
	c, leave := l.waiters.byKey.Enter(p.lock)
	defer leave()
	timer := time.NewTimer(0)
	defer timer.Stop()
	owner := newOwner()
	waitedFor := uint64(0) // the fence of the first holder that this call waited for
	for began := time.Now(); ; {
		lease, busy, err := l.attempt(ctx, p, owner, true)
		if errors.Is(err, ErrUnknown) { // the lost command may have taken the lock
			l.releaseInBackground(p, owner, l.nodes)
		}
		switch {
		case err == nil:
			return f.lead(ctx, lease, waitedFor, run)
		case errors.Is(err, ErrClosed), ctx.Err() != nil:
			return v, err
		case !errors.Is(err, ErrBusy):
			return run(ctx) // Redis is unavailable, so run without the lock
		}
		l.waiters.listen(l.nodes, l.channel)
		// Notifications can be lost, so also poll. The interval is a tenth of the time waited so far.
		timer.Reset(min(busy.left, maxPoll, max(5*time.Millisecond, time.Since(began)/10)) + rand.N(time.Millisecond))
		select {
		case <-c.wake:
		case <-timer.C:
		case <-ctx.Done():
		}
		if waitedFor == 0 { // a result from this holder or a later one is fresh enough
			waitedFor = busy.fence
		}
		if v, ok := f.resultOf(ctx, p, waitedFor); ok {
			return v, nil
		}
	}
}

// lead runs the function and stores its result for the waiters. The lock is released before any caller
// receives the result, so a subsequent call runs the function again. If the lock was lost, the result is
// returned but not shared.
func (f *Flight[T]) lead(ctx context.Context, lease *Lease, waitedFor uint64, run func(context.Context) (T, error)) (v T, err error) {
	defer lease.Release(ctx) //nolint:errcheck // deferred in case run calls Goexit; the result is valid even if this fails
	if waitedFor != 0 {
		if v, ok := f.resultOf(ctx, lease.spec, waitedFor); ok { // it arrived after the last poll
			return v, nil
		}
	}
	ctx, cancel := f.locker.withHolder(ctx, lease.spec, lease.fence, lease.ctx)
	defer cancel(context.Canceled)
	v, err = run(ctx)
	if err != nil {
		return v, err
	}
	data, _, err := f.roundTrip(v)
	if _, panicked := errors.AsType[*PanicError](err); panicked {
		return v, err
	}
	if err != nil {
		f.warned.Do(func() {
			f.locker.options.Logger.Warn("nearside: flight result cannot be shared as JSON; each process runs the function; if the change of a field is "+
				"intended, tag it `nearside:\"transient\"`", "type", reflect.TypeFor[T](), "error", err)
		})
		return v, nil
	}
	lease.releaseArgs.result = fmt.Sprintf("%d %s", lease.fence, data)
	lease.releaseArgs.keep = keepResult
	return v, nil
}

// roundTrip returns the encoding of a result and its decoded copy. It fails unless that equals the result.
func (f *Flight[T]) roundTrip(v T) (data []byte, decoded T, err error) {
	err = codec.Call(func() (err error) {
		data, err = f.codec.Append(nil, v)
		if err == nil {
			decoded, err = f.codec.Decode(data)
		}
		return err
	})
	if err != nil {
		return nil, decoded, err
	}
	if changes := codec.Compare(reflect.ValueOf(&v).Elem(), reflect.ValueOf(&decoded).Elem(), nil); len(changes.All) > 0 {
		return nil, decoded, fmt.Errorf("JSON changes %s", strings.Join(changes.All, ", "))
	}
	return data, decoded, nil
}

// copyOf returns a result for one caller. If it cannot be copied, the callers share it, because the function must not run again.
func (f *Flight[T]) copyOf(v T) T {
	if f.copier == nil {
		return v
	}
	var copied T
	err := f.copier.Copy(&copied, &v)
	if err != nil {
		_, copied, err = f.roundTrip(v)
	}
	if err != nil {
		return v
	}
	return copied
}

// resultOf reads the result stored by the holder of fence or a later holder.
func (f *Flight[T]) resultOf(ctx context.Context, p lockSpec, fence uint64) (v T, ok bool) {
	command := transport.NewCommand(ctx, "get", p.result)
	if f.locker.nodes[0].calls.Do(ctx, command) != nil {
		return v, false
	}
	text, err := command.Text()
	if err != nil { // including redis.Nil
		return v, false
	}
	number, data, _ := strings.Cut(text, " ")
	var of uint64
	if _, err := fmt.Sscan(number, &of); err != nil || of < fence {
		return v, false
	}
	err = codec.Call(func() (err error) {
		v, err = f.codec.Decode([]byte(data))
		return err
	})
	return v, err == nil
}
