package tables

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/callstack"
	"github.com/go-nearside/nearside/cache/internal/deepcopy"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
)

// invoke is the wrapped function. A call takes the first of these ways that is open to it:
//
//	callDirectly     the set is not running, or the caller needs the original; see direct.go
//	callInSpareSlot  a loader may be waiting for the caller
//	read             the caller is a reader, and the cache is trusted; see trust.go
//	callThrough      otherwise, or if another caller's result could not be shared
func (f *function) invoke(in []reflect.Value) []reflect.Value {
	ctx := context.Background()
	arguments := in
	if f.hasContext {
		ctx, _ = in[0].Interface().(context.Context)
		arguments = in[1:]
	}
	if ctx == nil {
		return f.callDirectly(context.Background(), in, arguments)
	}
	t := f.set.trust.Load()
	if t == nil {
		return f.callDirectly(ctx, in, arguments)
	}
	from := f.callerOf(ctx)
	switch from {
	case direct:
		return f.callDirectly(ctx, in, arguments)
	case mayHoldSlot:
		return f.callInSpareSlot(ctx, in, arguments)
	}

	key := f.keyOf(arguments)
	if f.shared {
		key.origin = t.origin()
	}
	var out []reflect.Value
	var err error
	hasKey := !f.shared || key.origin != ""
	if from == reader && hasKey && (f.allowStale || t.holds()) {
		out, err = f.read(ctx, t, key, arguments)
	}
	if out == nil && err == nil {
		out, err = f.callThrough(ctx, key, arguments)
	}
	switch {
	case out != nil:
		return out
	case ctx.Err() != nil:
		return f.results(nil, ctx.Err())
	case errors.Is(err, cache.ErrOverloaded):
		return f.results(nil, err)
	}
	return f.callDirectly(ctx, in, arguments) // after a timeout or Close; after a panic, it repeats that with the caller's stack
}

// read returns the results of a call from the cache or from its own load, or nil. Only the caller that has started a load gets
// results that are not cached, because they may predate the calls of others.
func (f *function) read(ctx context.Context, t *trust, key call, arguments []reflect.Value) ([]reflect.Value, error) {
	f.set.trackDeclarations(ctx)
	var own atomic.Pointer[[]reflect.Value] // the load can outlive this call
	entry, err := f.cache.FetchUntil(ctx, key, func(ctx context.Context) (_ deepcopy.Source, expires time.Time, _ error) {
		if entry, expires, found := f.formerEntry(ctx, t, key); found {
			return entry, expires, nil
		}
		entry, out := f.load(ctx, key, arguments)
		if err := errorOf(out); err != nil && ctx.Err() != nil { // that context is the load's, so the error would mislead a caller
			return entry, expires, err
		}
		own.Store(&out) // last, because the caller may then modify the result
		return entry, expires, nil
	})
	if out := own.Load(); out != nil {
		return *out, nil
	}
	if err != nil || entry.Value == nil {
		return nil, err
	}
	return f.results(entry.Copy(), nil), nil
}

// callThrough calls the original within MaxLoads.
func (f *function) callThrough(ctx context.Context, key call, arguments []reflect.Value) (out []reflect.Value, err error) {
	keepUncached(ctx)
	err = f.engine.CallUncached(ctx, &key, func(ctx context.Context) {
		callstack.Direct(func() { out = f.callOriginal(ctx, arguments) })
	})
	return out, err
}

// callInSpareSlot calls the original within a second limit as large as MaxLoads.
func (f *function) callInSpareSlot(ctx context.Context, in, arguments []reflect.Value) []reflect.Value {
	slots := f.engine.Client.Limiter.Spare()
	waiting, cancel := context.WithTimeout(ctx, loadTimeout)
	_, err := slots.Acquire(waiting, new(loadlimit.Priority))
	cancel()
	if err != nil {
		f.engine.Counters.LoadErrors.Add(1)
		return f.results(nil, cmp.Or(ctx.Err(), err))
	}
	defer slots.Release()
	return f.callDirectly(ctx, in, arguments)
}

// callDirectly calls the original without a limit. in has the caller's context, if any, and then the arguments.
func (f *function) callDirectly(ctx context.Context, in, arguments []reflect.Value) (out []reflect.Value) {
	keepUncached(ctx)
	if outer := enclosingLoad(ctx); outer != nil {
		defer func() { outer.record(f, f.keyOf(arguments), out) }() // the outer function may recover from a panic
	}
	callstack.Direct(func() { out = f.original.Call(in) })
	return out
}

func (f *function) callOriginal(ctx context.Context, arguments []reflect.Value) []reflect.Value {
	if f.hasContext {
		return f.original.Call(append([]reflect.Value{reflect.ValueOf(ctx)}, arguments...))
	}
	return f.original.Call(arguments)
}

func errorOf(out []reflect.Value) error {
	err, _ := out[1].Interface().(error)
	return err
}

func (f *function) results(value any, err error) []reflect.Value {
	result := reflect.New(f.result).Elem()
	if value != nil {
		result.Set(reflect.ValueOf(value))
	}
	return []reflect.Value{result, reflect.ValueOf(&err).Elem()}
}
