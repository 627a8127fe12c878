package feed

import (
	"context"
	"fmt"
	"reflect"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/cachehook"
	"github.com/go-nearside/nearside/internal/feedhook"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/option"
)

// rule maps a changed row to invalidations.
type rule struct {
	table   string
	to      target // rules with the same target share a drop set
	name    string
	options Options // normalized
	earlier int     // the number of earlier rules with the same table, target and options
	client  *cache.Client
	drops   func(full func()) drops // creates the set for a new batch; it calls full on overflow
	add     func(*Batch, Row) error // adds the invalidations for a row
	call    func(Row) (any, error)  // only calls the application's function

	cache       cachehook.Cache      // the internal side of to.cache
	declaration feedhook.Declaration // nil unless package tables has added the rule

	keepsSpelling bool                        // its cache has an entry for each spelling of a key
	catalog       atomic.Pointer[ruleCatalog] // nil unless the source knows the columns
}

// target is a cache, or the tags of a client if cache is nil.
type target struct {
	client *cache.Client
	cache  cache.Untyped
}

// drops is a [dropSet] of any key type.
type drops interface {
	addAll() (first bool)
	merge(drops)
	size() int
	isAll() bool
	invalidate(ctx context.Context, keep bool) error
}

// Keys adds a rule that invalidates a cache key for each changed row of a table. key is called for
// the new row, and for the old one if the source has it. The whole cache is invalidated if key
// returns an error other than [ErrSkip], or reads a column whose old value is unknown.
//
// The table is named as in the source. Call Keys before Run, which returns an error for an invalid rule, and
// for one that is added later.
//
// A database can find a row under several spellings, as in a case-insensitive column or a UUID. If key reads such a column
// and K contains a string, the cache needs [cache.Hooks].Normalize. To check that, pgfeed and mysqlfeed may call key once at
// startup, with a row of placeholders.
func Keys[K comparable, V any](f *Feed, table string, c *cache.Cache[K, V], key func(Row) (K, error)) {
	KeysWith(f, table, c, key, Options{})
}

// KeysWith is [Keys] with options, such as the columns whose updates matter.
func KeysWith[K comparable, V any](f *Feed, table string, c *cache.Cache[K, V], key func(Row) (K, error), options Options) {
	if c == nil || key == nil {
		f.refuse("Keys of "+table, "without a cache or a function", "both are required")
		return
	}
	hook.Of(c).NoteSource()
	r := &rule{table: table, to: target{c.Client(), c}, cache: hook.Of(c), name: fmt.Sprintf("cache %q", c.Name()), options: options}
	r.drops = func(full func()) drops { return &dropSet[K]{some: c.Invalidate, all: c.InvalidateAll, full: full} }
	r.call = func(row Row) (any, error) { return key(row) }
	r.keepsSpelling = hasText(reflect.TypeFor[K]()) && !r.cache.Normalizes()
	r.add = func(b *Batch, row Row) error {
		k, err := keyOf(key, row, r.catalog.Load().inexactColumns())
		if err == nil {
			b.of(r).(*dropSet[K]).add(k)
		}
		return err
	}
	f.add(r)
}

// Tags adds a rule that invalidates tags for each changed row of a table, after the keys of the
// same batch. If tags returns an error other than [ErrSkip], all tagged entries are invalidated.
//
// The source may know only the primary key of an old row. A rule that reads another column then
// invalidates all tagged entries, and Check reports it. There are three ways to avoid that:
//
//   - Make the source send whole old rows, which paged lists need (see docs/lists.md).
//   - Read a column that never changes through [Row.Immutable].
//   - Tag entries with each row that they show. Return that tag, and read the other columns with
//     [Row.Lookup]. tags is then called once more, with only the primary key.
func Tags(f *Feed, table string, client *cache.Client, tags func(Row) ([]string, error)) {
	TagsWith(f, table, client, tags, Options{})
}

// TagsWith is [Tags] with options, such as the columns whose updates matter.
func TagsWith(f *Feed, table string, client *cache.Client, tags func(Row) ([]string, error), options Options) {
	if client == nil || tags == nil {
		f.refuse("Tags of "+table, "without a client or a function", "both are required")
		return
	}
	r := &rule{table: table, to: target{client: client}, name: "tags", options: options}
	r.drops = func(full func()) drops {
		return &dropSet[string]{some: client.InvalidateTags, all: client.InvalidateAllTags, full: full}
	}
	r.call = func(row Row) (any, error) { return tags(row) }
	r.add = func(b *Batch, row Row) error {
		names, err := tagsOf(tags, row)
		switch {
		case err != nil:
			return err
		case len(names) == 0:
			return ErrSkip
		}
		b.addTags(r, names)
		return nil
	}
	f.add(r)
}

// refuse records an invalid rule, whose error Run returns.
func (f *Feed) refuse(what, value, remedy string) { f.reject(option.Refuse(what, value, remedy)) }

func (f *Feed) reject(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.errs = append(f.errs, err)
	if f.stop != nil {
		f.stop()
	}
}

func (f *Feed) add(r *rule) {
	r.client = r.to.client
	r.options = r.options.normalized()
	if err := r.options.validate(); err != nil {
		f.reject(fmt.Errorf("a rule for %s: %w", r.table, err))
		return
	}
	if r.table == "" {
		f.refuse("the table", `""`, "must be its name in the source")
		return
	}
	f.mu.Lock()
	running := f.stop != nil
	if !running { // sources read the rules without a lock
		for _, other := range f.rules[r.table] {
			if other.to == r.to && other.options.fingerprint() == r.options.fingerprint() {
				r.earlier++
			}
		}
		f.rules[r.table] = append(f.rules[r.table], r)
		f.clients[r.client] = true
		hook.Of(r.client).WatchReloads()
	}
	f.mu.Unlock()
	if running {
		f.refuse("Keys or Tags of "+r.table, "too late", "call it before Run")
	}
}
