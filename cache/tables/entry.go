package tables

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/deepcopy"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/guard"
)

// An entry is a private copy of a function's result. The zero entry stands for a result that is not cached.

// load is the loader of a function's cache.
func (f *function) load(ctx context.Context, key call) (entry deepcopy.Source, _ error) {
	var out []reflect.Value
	directly(ctx, func(ctx context.Context) { out = f.original.Call(f.inputs(ctx, key)) })
	result := out[0].Interface()
	err, _ := out[1].Interface().(error)

	if err != nil && ctx.Err() != nil { // that context is the load's, so the error would mislead a caller
		return entry, err
	}
	found := err == nil && !isNil(result)
	if found && key.serial == 0 {
		entry = f.newEntry(key, result)
	}
	if own, ok := ctx.Value(ownResults{}).(*atomic.Pointer[[]reflect.Value]); ok {
		own.Store(&out) // last, because the caller may then modify the result
		return entry, nil
	}

	// cachetest.Verify has no caller.
	if !found && (err == nil || errors.Is(err, sql.ErrNoRows)) {
		err = cache.ErrNotFound
	}
	return entry, err
}

func (f *function) inputs(ctx context.Context, key call) (in []reflect.Value) {
	if f.hasContext {
		in = append(in, reflect.ValueOf(ctx))
	}
	for _, argument := range key.arguments[:len(f.arguments)] {
		in = append(in, reflect.ValueOf(argument))
	}
	return in
}

func isNil(v any) bool {
	value := reflect.ValueOf(v)
	return v == nil || value.Kind() == reflect.Pointer && value.IsNil()
}

// refusal is why a result was not cached.
type refusal struct {
	what, remedy string
	at           time.Time
}

func (f *function) refuse(why, remedy string) {
	r := &refusal{what: fmt.Sprintf("a result of the function %q is not cached, because %s", f.name, why), remedy: remedy, at: time.Now()}
	f.refused.Store(r)
	f.set.warnOnce(r.what + "; " + remedy)
}

func (f *function) newEntry(key call, result any) (entry deepcopy.Source) {
	guard.Run(func() error {
		entry = f.copyIfCacheable(key, result)
		return nil
	}, func(err error) {
		if err != nil { // without its text, which may quote the result
			f.refuse("the function of a dependency, or a method of the result, has panicked", "handle nil pointers in the functions of Field, Result and Each")
		}
	})
	return entry
}

func (f *function) copyIfCacheable(key call, result any) deepcopy.Source {
	if len(key.append(nil)) > maxArgumentBytes || !f.identifiesRows(key, result) {
		return deepcopy.Source{}
	}
	entry, err := deepcopy.New(result)
	if err != nil {
		f.refuse(fmt.Sprint("it cannot be copied: ", err), "return plain data, or use cache.New")
		return deepcopy.Source{}
	}
	if !f.shared {
		return entry
	}
	if damage := (jsonCodec{f.result}).damage(entry); damage != "" {
		f.refuse(damage, "remove tables.Shared, or return a type that JSON preserves")
		return deepcopy.Source{}
	}
	return entry
}

// identifiesRows reports whether the keys of a result cover the rows that could change it. No rule reports the rows in which a
// key is NULL. A result without any key means that nothing was found, which an insert would change.
func (f *function) identifiesRows(key call, result any) (identified bool) {
	for _, d := range f.dependencies {
		read := d.keysOf(key, result)
		if d.from == fromArgument && read.null {
			return false
		}
		identified = identified || d.coversInserts() || read.nonZero
	}
	return identified
}

// keysOf returns the keys of a bound dependency.
func (d Dependency) keysOf(key call, result any) (read keys) {
	add := func(input any) {
		if isNil(input) {
			return
		}
		if d.key != nil {
			input = d.key(input)
		}
		read.add(reflect.ValueOf(input))
	}
	switch d.from {
	case fromArgument:
		add(key.arguments[d.argument])
	case fromResult:
		add(result)
	case fromElements:
		for _, element := range reflect.ValueOf(result).Seq2() {
			add(element.Interface())
		}
	}
	return read
}

func (f *function) tagsOfEntry(key call, entry deepcopy.Source) (tags []string) {
	if entry.Value == nil {
		return nil
	}
	for i, d := range f.dependencies {
		tags = append(tags, f.rules[i].tagsOfEntry(d.keysOf(key, entry.Value), cache.MaxTags/len(f.dependencies))...)
	}
	return tags
}

func (f *function) ttlOfEntry(_ call, entry deepcopy.Source) time.Duration {
	if entry.Value == nil {
		return 0
	}
	return f.ttl
}

const (
	// entryOverhead estimates the size of an entry's arguments and its place in the local tier.
	entryOverhead = 512
	// maxArgumentBytes keeps that estimate reasonable, because Hooks.Cost does not get the key.
	maxArgumentBytes = 1024
	tagBytes         = 8
)

func (f *function) costOfEntry(entry deepcopy.Source) int64 {
	tags := 0
	for _, d := range f.dependencies {
		if !d.coversInserts() {
			tags += len(d.keysOf(call{}, entry.Value).texts)
		}
	}
	return entryOverhead + tagBytes*int64(min(tags, cache.MaxTags)) + local.Retained(reflect.ValueOf(&entry.Value).Elem())
}

// equalEntries compares two results, except in the fields that are named like an ignored column.
func (f *function) equalEntries(cached, loaded deepcopy.Source) bool {
	matters := func(path string) bool { return !slices.ContainsFunc(strings.Split(path, "."), f.ignoresField) }
	return !slices.ContainsFunc(codec.Diff(reflect.ValueOf(cached), reflect.ValueOf(loaded)), matters)
}

func (f *function) ignoresField(name string) bool {
	field, ok := fold(name)
	sameName := func(column string) bool {
		folded, _ := fold(column)
		return ok && field != "" && folded == field
	}
	return slices.ContainsFunc(f.rules, func(r *rule) bool { return slices.ContainsFunc(r.ignore, sameName) })
}
