package tables

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/byvalue"
	"github.com/go-nearside/nearside/cache/internal/lookups"
	"github.com/go-nearside/nearside/internal/guard"
)

// This file turns the context and the arguments of a call into its cache key.

const (
	// maxPlainBytes keeps searches for long texts, which are rarely repeated, from displacing other entries.
	maxPlainBytes = 1 << 10
	// maxArgumentBytes applies instead if there are pointers, slices or maps. It has room for 500 UUIDs.
	maxArgumentBytes = 32 << 10
)

// errDeclined means that a CacheKey has asked for the original.
var errDeclined = errors.New("the call must not be cached")

// argumentsOf returns the arguments of all calls that are equal to one. It reports why there are none, unless that is errDeclined.
func (f *function) argumentsOf(ctx context.Context, passed []reflect.Value) (a *arguments, err error) {
	guard.Run(func() (err error) {
		a, err = f.findOrAdd(ctx, passed)
		return err
	}, func(outcome error) { err = outcome })

	_, panicked := err.(*guard.PanicError)
	switch {
	case panicked: // without its text, which may quote an argument
		f.refuse("the function of a CacheKey or Field, or a method of a key, has panicked", "handle nil pointers and missing context values in those functions")
	case err == byvalue.ErrTooLong:
		f.refuse(fmt.Sprintf("its arguments exceed %d bytes", f.maxBytes), "nothing if that is rare; otherwise reduce them to IDs or a digest with tables.CacheKey")
	case err != nil && err != errDeclined:
		f.refuse(fmt.Sprint("its arguments cannot be compared: ", err), "compute the key of that argument with tables.CacheKey")
	}
	return a, err
}

// mayBeTransaction reports whether an error of identify leaves open that a call holds a connection, or sees uncommitted rows.
func mayBeTransaction(err error) bool { return err != nil && err != byvalue.ErrTooLong }

func (f *function) findOrAdd(ctx context.Context, passed []reflect.Value) (*arguments, error) {
	text, values, err := f.identify(ctx, passed)
	if err != nil {
		return nil, err
	}
	if known := f.known.find(text); known != nil {
		return known, nil
	}
	return f.known.add(&arguments{callText: text, values: copyAll(values), selections: f.selectionsOf(passed)}), nil
}

// identify returns the text of a call and the result of valuesOf. It calls every CacheKey before it can fail with a long text.
func (f *function) identify(ctx context.Context, passed []reflect.Value) (text callText, values []reflect.Value, err error) {
	var contextKeys []reflect.Value
	for _, k := range f.contextKeys {
		key, cacheable := k.of(reflect.ValueOf(ctx))
		if !cacheable {
			return text, nil, errDeclined
		}
		contextKeys = append(contextKeys, key)
	}
	values, err = f.valuesOf(passed)
	if err != nil {
		return text, nil, err
	}
	text.ofContext, err = textOf(contextKeys, maxArgumentBytes)
	if err != nil {
		return text, nil, err
	}
	text.ofArguments, err = f.textOfArguments(passed, values)
	return text, values, err
}

// valuesOf replaces each argument that has a CacheKey with that key.
func (f *function) valuesOf(passed []reflect.Value) ([]reflect.Value, error) {
	if !f.hasArgumentKeys() {
		return passed, nil
	}
	values := slices.Clone(passed)
	for i, k := range f.argumentKeys {
		if k == nil {
			continue
		}
		key, cacheable := k.of(passed[i])
		if !cacheable {
			return nil, errDeclined
		}
		values[i] = key
	}
	return values, nil
}

// textOfArguments includes the declared keys of a model, which its CacheKey may omit although they select other rows.
func (f *function) textOfArguments(passed, values []reflect.Value) (string, error) {
	values = slices.Clip(values)
	for _, d := range f.dependencies {
		if d.from == fromArgument && f.argumentKeys[d.index] != nil {
			values = append(values, reflect.ValueOf(d.keysIn(passed[d.index].Interface())))
		}
	}
	return textOf(values, f.maxBytes)
}

// textOf returns a text that is shorter than limit.
func textOf(values []reflect.Value, limit int) (_ string, err error) {
	if len(values) == 0 {
		return "", nil
	}
	const usual = 64
	text := make([]byte, 0, usual)
	for _, v := range values {
		text, err = byvalue.Append(text, v, limit-1)
		if err != nil {
			return "", err
		}
	}
	return string(text), nil
}

// areUnchanged reports whether the arguments that the original has received still equal those of a call.
func (f *function) areUnchanged(received []reflect.Value, key call) (unchanged bool) {
	guard.Run(func() error {
		values, err := f.valuesOf(received)
		if err != nil {
			return err
		}
		text, err := f.textOfArguments(received, values)
		unchanged = text == key.ofArguments
		return err
	}, func(err error) { unchanged = unchanged && err == nil })
	return unchanged
}

// declareContextKeys tells the cache which values of the context its keys cover: those that a CacheKey looks up.
func (f *function) declareContextKeys(ctx context.Context) {
	for _, k := range f.contextKeys {
		guard.Run(func() error {
			k.of(reflect.ValueOf(lookups.Watch(ctx, f.engine.Lookups.Declare)))
			return nil
		}, func(error) {}) // it may expect the type of its caller's context, whose values then stay undeclared
	}
}

// canRepeat reports whether the values in the key of a call, with an empty context, make the same call again.
func (f *function) canRepeat(key call) (same bool) {
	guard.Run(func() error {
		for i, v := range key.values {
			if v.Type() != f.arguments[i] {
				return nil
			}
		}
		text, _, err := f.identify(context.Background(), copyAll(key.values))
		same = err == nil && text == key.callText
		return nil
	}, func(error) {})
	return same
}
