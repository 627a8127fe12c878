package tables

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// rule names the tags for one column of a table, with one choice of the columns that matter:
//
//	          is on the entries that             is invalidated by a change of
//	row tag   have read the rows with one key    a row with that key
//	any tag   may have read any row              any row
//	all tag   have a row tag                     a row whose key is unknown
//
// Instances with the same declaration share these tags, so changing how they are named or folded needs a new ruleVersion.
type rule struct {
	table, column   string // column is empty for a whole table
	columns, ignore []string
	prefix          string

	set        *Set
	columnKind atomic.Int32
}

const ruleVersion = "tables 1"

func newRule(s *Set, d Dependency) *rule {
	sorted := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
	r := &rule{set: s, table: d.table, column: d.column, columns: sorted(d.columns), ignore: sorted(d.ignore)}
	r.prefix = fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q", ruleVersion, r.table, r.column, r.columns, r.ignore)))
	return r
}

// newTableRule returns the rule for the calls that leave the key of a Key or Field unset, or nil. The rule of the key would miss the rows in
// which it is NULL.
func newTableRule(s *Set, d Dependency) *rule {
	if d.from != fromArgument {
		return nil
	}
	whole := Table(d.table).Ignore(d.ignore...)
	if len(d.columns) > 0 {
		whole = whole.Columns(d.columns...).Columns(d.column)
	}
	return newRule(s, whole)
}

func (r *rule) options() feed.Options {
	o := feed.Options{Columns: r.columns, Ignore: r.ignore, Version: ruleVersion}
	if r.column != "" {
		o.Keys = []string{r.column}
	}
	return o
}

func (r *rule) rowTag(folded string) string { return r.prefix + "=" + folded }
func (r *rule) anyTag() string              { return r.prefix + " any" }
func (r *rule) allTag() string              { return r.prefix + " all" }

// These methods implement feedhook.Declaration.

func (r *rule) AllTags() []string             { return r.tagsOfChange(keys{unknown: true}) }
func (r *rule) NoteTags(tags []string)        { r.set.countTags(r.table, tags) }
func (r *rule) NoteKeyType(columnType string) { r.columnKind.Store(int32(kindOfColumn(columnType))) }

func (r *rule) kind() columnKind { return columnKind(r.columnKind.Load()) }

// awaitsCatalog reports whether the feed may still tell the type of the column. Until then, only AllowStale stores entries.
func (r *rule) awaitsCatalog() bool {
	t := r.set.trust.Load()
	return t != nil && t.waits && !t.hasHeld() && r.kind() == unknownColumn
}

// tagsOfEntry returns at most limit tags for an entry that has read the rows with some keys.
func (r *rule) tagsOfEntry(read keys, limit int) []string {
	everyRow := []string{r.anyTag()}
	if r.column == "" || r.awaitsCatalog() {
		return everyRow
	}
	kind := r.kind()
	if !read.suit(kind) {
		return everyRow
	}
	texts := read.texts
	if kind != integerColumn {
		texts = slices.Concat(texts, read.labels)
	}
	tags := []string{r.allTag()}
	for _, text := range texts {
		folded, ok := fold(text)
		if !ok {
			return everyRow
		}
		tags = append(tags, r.rowTag(folded))
		if digits, ok := asInteger(text); ok {
			folded, _ = fold(digits)
			tags = append(tags, r.rowTag(folded))
		}
	}
	slices.Sort(tags)
	tags = slices.Compact(tags)
	if len(tags) > limit {
		return everyRow
	}
	return tags
}

// tagsOfChange returns the tags to invalidate for the rows with some keys.
func (r *rule) tagsOfChange(changed keys) []string {
	tags := []string{r.anyTag()}
	if changed.unknown && r.column != "" {
		return append(tags, r.allTag())
	}
	for _, text := range slices.Concat(changed.texts, changed.labels) {
		if folded, ok := fold(text); ok {
			tags = append(tags, r.rowTag(folded))
		} else {
			tags = append(tags, r.allTag())
		}
	}
	return tags
}

// tagsOfRow is the function for the feed.
func (r *rule) tagsOfRow(row feed.Row) ([]string, error) {
	if r.column == "" {
		return r.tagsOfChange(keys{}), nil
	}
	text, known := row.Lookup(r.column)
	if !known {
		return nil, feed.ErrSkip // NULL equals no key, and the feed handles a value that it does not have
	}
	changed := keys{texts: []string{text}}
	if n, err := row.Int64(r.column); err == nil { // Debezium encodes decimals
		changed.texts = append(changed.texts, strconv.FormatInt(n, 10))
	}
	return r.tagsOfChange(changed), nil
}
