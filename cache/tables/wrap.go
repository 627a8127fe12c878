package tables

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/deepcopy"
	"github.com/go-nearside/nearside/internal/barrier"
	"github.com/go-nearside/nearside/internal/cachehook"
	"github.com/go-nearside/nearside/internal/option"
)

// Wrap returns a function of the same type as fn that caches its results. The name identifies it in metrics and in Redis.
// The options include a [Dependency] for each table that it reads.
//
// fn takes an optional context.Context and up to three arguments, which must not contain pointers, slices or maps. It
// returns a value and an error. The value may have any fields, except functions, channels, locks and errors.
//
// The wrapped function adds one error, cache.ErrOverloaded, when more calls reach the database than cache.Config.MaxLoads
// allows. It calls fn directly under cache.Bypass and cache.InTx, within another wrapped function, and within a request that
// has an unsafe method; see [Set.Middleware]. Other code that reads a row in order to save it again should call fn itself.
//
// If the arguments are invalid, Wrap returns fn, and [Set.Start] returns the error.
func Wrap[F any](s *Set, name string, fn F, options ...Option) F {
	original := reflect.ValueOf(fn)
	f := s.add(name, original, options)
	if f == nil || s.off {
		return fn
	}
	return reflect.MakeFunc(original.Type(), f.invoke).Interface().(F)
}

// function is a wrapped function.
type function struct {
	signature
	settings // with bound dependencies
	set      *Set
	name     string
	original reflect.Value
	rules    []*rule // one for each dependency
	cache    *cache.Cache[call, deepcopy.Source]

	serial  atomic.Uint64
	refused atomic.Pointer[refusal]
}

// loadTimeout frees the callers that share a query that hangs. Each then makes its own.
const loadTimeout = time.Minute

// add registers a function, or records the error and returns nil.
func (s *Set) add(name string, original reflect.Value, options []Option) *function {
	s.mu.Lock()
	late := s.started || s.closed
	f, err := s.addLocked(name, original, options)
	if err != nil {
		err = fmt.Errorf("wrap %s: %w", option.Quote(name), err)
		s.errs = append(s.errs, err)
	}
	s.mu.Unlock()
	if err != nil && late {
		s.log.Error("nearside: a function is not cached", "error", err)
	}
	return f
}

func (s *Set) addLocked(name string, original reflect.Value, options []Option) (_ *function, err error) {
	if s.started || s.closed {
		return nil, option.Refuse("the call", "too late", "call Wrap before Set.Start")
	}
	f := &function{set: s, name: name, original: original, settings: settings{ttl: defaultTTL}}
	if slices.Contains(options, nil) {
		return nil, option.Refuse("an option", "nil", "must be a Dependency, or the result of TTL, Shared or AllowStale")
	}
	for _, o := range options {
		o.apply(&f.settings)
	}
	f.signature, err = signatureOf(original)
	if err != nil {
		return nil, err
	}
	f.dependencies, err = f.bindAll(f.dependencies)
	if err != nil {
		return nil, err
	}
	for _, d := range f.dependencies {
		f.rules = append(f.rules, newRule(d))
	}
	if err := f.openCache(); err != nil {
		return nil, err
	}

	for _, r := range f.rules {
		known := slices.ContainsFunc(s.rules[r.table], func(other *rule) bool { return other.prefix == r.prefix })
		if !known {
			s.rules[r.table] = append(s.rules[r.table], r)
		}
	}
	s.functions = append(s.functions, f)
	s.closers = append(s.closers, f.cache.Close)
	return f, nil
}

func (f *function) openCache() (err error) {
	hooks := cache.Hooks[call, deepcopy.Source]{Tags: f.tagsOfEntry, TTLFor: f.ttlOfEntry, Cost: f.costOfEntry, Equal: f.equalEntries}
	var shape string
	if f.shared {
		hooks.Codec, shape, err = f.sharedFormat()
	}
	if err != nil {
		return err
	}
	hooks.Key = func(dst []byte, c call) ([]byte, error) { return c.append(append(dst, shape...)), nil }
	policy := cache.Policy{TTL: f.ttl, LocalOnly: !f.shared, HashKeys: true, NegativeTTL: cache.Off, LoadTimeout: loadTimeout}
	f.cache, err = cache.New(f.set.client, f.name, cache.Single(f.load), policy, hooks)
	if err != nil {
		return err
	}
	cachehook.NoteSource(f.cache)
	return nil
}

// invoke is the wrapped function.
func (f *function) invoke(in []reflect.Value) []reflect.Value {
	ctx := context.Background()
	arguments := in
	if f.hasContext {
		ctx, _ = in[0].Interface().(context.Context)
		arguments = in[1:]
	}
	t := f.set.trust.Load()
	if t == nil || ctx == nil || isDirect(ctx) {
		return f.original.Call(in)
	}
	var key call
	for i, argument := range arguments {
		key.arguments[i] = argument.Interface()
	}

	var out []reflect.Value
	var err error
	if f.allowStale || t.holds() {
		out, err = f.read(ctx, key)
	}
	if out == nil && err == nil { // the cache is not trusted, or another caller's result could not be shared
		out, err = f.callThrough(ctx, key)
	}
	switch {
	case out != nil:
		return out
	case ctx.Err() != nil:
		return f.results(nil, ctx.Err())
	case errors.Is(err, cache.ErrOverloaded):
		return f.results(nil, err)
	}
	return f.original.Call(in) // after a timeout or Close; after a panic, it repeats that with the caller's stack
}

// ownResults is the context key of an *atomic.Pointer[[]reflect.Value]. A load stores the function's results there for the
// caller that has started it. Only that caller gets results that are not cached, because they may predate the calls of others.
type ownResults struct{}

// read returns the results of a call from the cache or from its own load, or nil.
func (f *function) read(ctx context.Context, key call) ([]reflect.Value, error) {
	var own atomic.Pointer[[]reflect.Value]
	entry, err := f.cache.Get(context.WithValue(ctx, ownResults{}, &own), key)
	if out := own.Load(); out != nil {
		return *out, nil
	}
	if err != nil || entry.Value == nil {
		return nil, err
	}
	return f.results(entry.Copy(), nil), nil
}

// callThrough calls the original within MaxLoads. A barrier in the future skips both tiers.
func (f *function) callThrough(ctx context.Context, key call) ([]reflect.Value, error) {
	key.serial = f.serial.Add(1)
	return f.read(barrier.With(ctx, time.Now().Add(loadTimeout)), key)
}

func (f *function) results(value any, err error) []reflect.Value {
	result := reflect.New(f.result).Elem()
	if value != nil {
		result.Set(reflect.ValueOf(value))
	}
	return []reflect.Value{result, reflect.ValueOf(&err).Elem()}
}
