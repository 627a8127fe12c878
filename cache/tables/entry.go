package tables

import (
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/deepcopy"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/guard"
)

// An entry is a private copy of a function's result. The zero entry stands for a result that is not cached.

func entryOf(row *base.Row) deepcopy.Source { return *local.ValueOf[call, deepcopy.Source](row) }

// load calls the original, and returns its results and their entry.
func (f *function) load(ctx context.Context, key call, arguments []reflect.Value) (entry deepcopy.Source, out []reflect.Value) {
	inner, complete := collectInnerCalls(ctx, func(ctx context.Context) { out = f.callOriginal(ctx, arguments) })
	result := out[0].Interface()
	if found := errorOf(out) == nil && !isNil(result); found && complete {
		entry = f.newEntry(key, result, inner)
	}
	return entry, out
}

func isNil(v any) bool {
	value := reflect.ValueOf(v)
	return v == nil || value.Kind() == reflect.Pointer && value.IsNil()
}

func (f *function) newEntry(key call, result any, inner reads) (entry deepcopy.Source) {
	guard.Run(func() error {
		entry = f.copyIfCacheable(key, result, inner)
		return nil
	}, func(err error) {
		if err != nil { // without its text, which may quote the result
			f.refuse("the function of a dependency, or a method of the result, has panicked", "handle nil pointers in the functions of Field, Result and Each")
		}
	})
	return entry
}

func (f *function) copyIfCacheable(key call, result any, inner reads) deepcopy.Source {
	if len(key.appendArguments(nil)) > maxArgumentBytes {
		f.refuse(fmt.Sprintf("its arguments exceed %d bytes", maxArgumentBytes), "nothing if that is rare; otherwise pass an ID or a digest instead of the long text")
		return deepcopy.Source{}
	}
	if !f.identifiesRows(key, result) {
		return deepcopy.Source{}
	}
	tags, cacheable := f.inherit(key, result, inner)
	if !cacheable {
		return deepcopy.Source{}
	}
	for i, d := range f.dependencies {
		r := f.rules[i]
		if !r.awaitsCatalog() && !d.keysOf(key, result).suit(r.kind()) {
			f.reportKey(i)
		}
	}

	entry, err := deepcopy.New(result)
	if err != nil {
		f.refuse(fmt.Sprint("it cannot be copied: ", err), "return plain data, or use cache.New")
		return deepcopy.Source{}
	}
	if !f.shared {
		entry.Tags = tags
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
	if entry.Value == nil || entry.Tags != nil {
		return entry.Tags
	}
	for i, d := range f.dependencies {
		tags = append(tags, f.rules[i].tagsOfEntry(d.keysOf(key, entry.Value), maxTagsEach(len(f.dependencies)))...)
	}
	return tags
}

// maxTagsEach divides the tags of an entry among its rules.
func maxTagsEach(rules int) int { return cache.MaxTags / rules }

func (f *function) ttlOfEntry(_ call, entry deepcopy.Source) time.Duration {
	if entry.Value == nil {
		return 0
	}
	return f.ttl
}

const (
	// entryOverhead estimates the size of an entry's place in the local tier.
	entryOverhead = 512
	// maxArgumentBytes keeps searches for long texts, which are rarely repeated, from displacing other entries.
	maxArgumentBytes = 1024
	tagBytes         = 8
)

func (f *function) costOfRow(row *base.Row) int64 {
	entry := entryOf(row)
	arguments := local.RetainedByAll(reflect.ValueOf(local.KeyOf[call](row).arguments))
	tags := len(entry.Tags)
	for _, d := range f.dependencies {
		if !d.coversInserts() {
			tags += len(d.keysOf(call{}, entry.Value).texts)
		}
	}
	return entryOverhead + arguments + tagBytes*int64(min(tags, cache.MaxTags)) + local.RetainedByAll(reflect.ValueOf(entry))
}
