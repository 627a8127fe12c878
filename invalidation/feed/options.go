package feed

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/option"
)

// Options describe a rule for [KeysWith] and [TagsWith]. pgfeed and mysqlfeed check their columns at startup.
//
// Checkpoints record the options. If a release changes them, the rule's cache or tags are invalidated once, and an
// instance with the old options does not count as a reader for the new ones.
type Options struct {
	// Columns lists the columns that the entries depend on. An update that changes none of them, and none that the
	// rule's function reads, invalidates nothing. A column whose old value is unknown counts as changed.
	//
	// Default: all columns.
	Columns []string

	// Ignore is the alternative to Columns: it lists the columns whose updates do not matter. One from which another
	// is generated still matters, unless that is listed too.
	//
	// Default: none.
	Ignore []string

	// Keys lists the columns that the rule's function compares with keys. Each must be an integer, text, a UUID or an
	// enum of PostgreSQL, because the text of other types differs between the source and Go.
	//
	// Default: none are checked.
	Keys []string

	// Version identifies the rule's function. Change it whenever the function returns something else for a row.
	//
	// Default: none.
	Version string
}

func (o Options) validate() error {
	if len(o.Columns) > 0 && len(o.Ignore) > 0 {
		return option.Refuse("Options.Ignore", fmt.Sprintf("%q", o.Ignore), "must be empty if Options.Columns is set")
	}
	if slices.Contains(slices.Concat(o.Columns, o.Ignore, o.Keys), "") {
		return option.Refuse("a column in Options", `""`, "must be its name in the source")
	}
	return nil
}

// normalized returns a copy that does not depend on the order of the lists.
func (o Options) normalized() Options {
	sorted := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
	return Options{Columns: sorted(o.Columns), Ignore: sorted(o.Ignore), Keys: sorted(o.Keys), Version: o.Version}
}

// fingerprint identifies normalized options. It is empty for the defaults, so that the stored checkpoints of such rules stay valid.
func (o Options) fingerprint() string {
	if !o.filters() && len(o.Keys) == 0 && o.Version == "" {
		return ""
	}
	return fmt.Sprintf("%.6x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", o.Columns, o.Ignore, o.Keys, o.Version)))
}

// filters reports whether some updates do not matter.
func (o Options) filters() bool { return len(o.Columns) > 0 || len(o.Ignore) > 0 }

// watched returns the columns whose updates matter, given all columns of the table.
func (r *rule) watched(all Row) []string {
	if len(r.options.Ignore) == 0 {
		return r.options.Columns
	}
	ignore, columns := r.options.Ignore, slices.Concat(all.columns, all.omitted)
	if c := r.catalog.Load(); c != nil {
		ignore = c.ignore
		if !slices.Equal(columns, c.sent) { // a child table omits the columns that only it generates
			columns = append(columns, c.sent...)
		}
	}
	ignored := func(column string) bool { return all.index(ignore, column) >= 0 }
	return slices.DeleteFunc(columns, ignored)
}

// skips reports whether an update is irrelevant to a rule. See Batch.Update for the arguments.
func (r *rule) skips(same func(column string) bool, after Row) bool {
	knowsWatched := len(r.options.Columns) > 0 || len(r.options.Ignore) > 0 && after.complete
	if !knowsWatched {
		return false
	}
	mayDiffer := func(column string) bool {
		i := after.index(after.columns, column)
		return i < 0 || !same(after.columns[i])
	}
	if slices.ContainsFunc(r.watched(after), mayDiffer) {
		return false
	}
	read, _, returned := r.reads(after)
	return returned && !slices.ContainsFunc(read, mayDiffer)
}

// reads returns the columns that the rule's function reads from a row, its result or nil if it has failed, and whether it has
// returned rather than panicked.
func (r *rule) reads(row Row) (columns []string, result any, returned bool) {
	row.reads = &columnReads{listed: true}
	guard.Run(func() error {
		value, err := r.call(row)
		if err == nil {
			result = value
		}
		return nil
	}, func(panicked error) { returned = panicked == nil })
	return row.reads.names, result, returned
}
