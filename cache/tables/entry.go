package tables

import (
	"context"
	"fmt"
	"reflect"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/deepcopy"
	"github.com/go-nearside/nearside/internal/guard"
)

// An entry is a private copy of a function's result. The zero entry stands for a result that is not cached.

func entryOf(row *base.Row) deepcopy.Source { return *local.ValueOf[call, deepcopy.Source](row) }

// load calls the original, and returns its results and their entry. A hit would not modify the arguments, so a call that does has no entry.
func (f *function) load(ctx context.Context, key call, passed []reflect.Value) (entry deepcopy.Source, out []reflect.Value, modified bool) {
	f.declareContextKeys(ctx)
	inner := collectInnerCalls(ctx, func(ctx context.Context) { out = f.callOriginal(ctx, passed) })
	if !f.areUnchanged(passed, key) {
		f.refuse("it modifies its arguments", "let it work on a copy, and return what its caller needs")
		return entry, out, true
	}
	found := errorOf(out) == nil && !f.findsNothing(out)
	if found && !inner.uncacheable {
		entry = f.newEntry(key, f.resultOf(out), inner)
	}
	return entry, out, false
}

func (f *function) newEntry(key call, result any, inner innerReads) (entry deepcopy.Source) {
	guard.Run(func() error {
		entry = f.copyIfCacheable(key, result, inner)
		return nil
	}, func(err error) {
		if err != nil { // without its text, which may quote the result
			f.refusePanic()
		}
	})
	return entry
}

func (f *function) refusePanic() {
	f.refuse("the function of a dependency or Copy, or a method of the result, has panicked",
		"handle nil pointers in the functions of Result and Each, and let that of Copy return the type that it gets")
}

// resultsOf returns a copy of an entry as the function would, or nil if that fails.
func (f *function) resultsOf(entry deepcopy.Source) (out []reflect.Value) {
	guard.Run(func() error {
		copied, err := f.copier.Copy(entry)
		if err != nil { // a decoder has created a part that the result lacked
			f.refuse(fmt.Sprint("it cannot be copied: ", err), copyRemedy)
			return nil
		}
		out = f.returning(copied, nil)
		return nil
	}, func(err error) {
		if err != nil {
			f.refusePanic()
		}
	})
	return out
}

func (f *function) copyIfCacheable(key call, result any, inner innerReads) deepcopy.Source {
	if !f.identifiesRows(key.selections, result) {
		return deepcopy.Source{}
	}
	tags, cacheable := f.inherit(key, result, inner)
	if !cacheable {
		return deepcopy.Source{}
	}
	for i := range f.dependencies {
		r, read := f.rowsOf(i, key.selections, result)
		if !r.awaitsCatalog() && !read.suit(r.kind()) {
			f.reportKey(i)
		}
	}

	entry, err := f.copier.New(result)
	if err != nil {
		f.refuse(fmt.Sprint("it cannot be copied: ", err), copyRemedy)
		return deepcopy.Source{}
	}
	if !f.shared {
		entry.Tags = tags
		return entry
	}
	if damage := f.jsonCodec().damage(entry); damage != "" {
		f.refuse(damage, "remove tables.Shared, or return a type that JSON preserves")
		return deepcopy.Source{}
	}
	return entry
}

func (f *function) tagsOfEntry(key call, entry deepcopy.Source) (tags []string) {
	if entry.Value == nil || entry.Tags != nil {
		return entry.Tags
	}
	for i := range f.dependencies {
		r, read := f.rowsOf(i, key.selections, entry.Value)
		tags = append(tags, r.tagsOfEntry(read, maxTagsEach(len(f.dependencies)))...)
		if key.selections[i].everyRow { // see addRows
			tags = append(tags, f.rules[i].anyTag())
		}
	}
	return tags
}

// maxTagsEach divides the tags of an entry among its rules.
func maxTagsEach(rules int) int { return cache.MaxTags / rules }

const (
	// entryOverhead estimates the size of an entry's place in the local tier.
	entryOverhead = 512
	tagBytes      = 8
)

func (f *function) costOfRow(row *base.Row) int64 {
	entry, key := entryOf(row), local.KeyOf[call](row)
	tags := len(entry.Tags)
	for i := range f.dependencies {
		_, read := f.rowsOf(i, key.selections, entry.Value)
		tags += len(read.texts)
	}
	return entryOverhead + key.size() + tagBytes*int64(min(tags, cache.MaxTags)) + local.RetainedByAll(reflect.ValueOf(entry), entry.Skips)
}
