package feed

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/go-nearside/nearside/internal/errlist"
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

	// Ignore is the alternative to Columns: it lists the columns whose updates do not matter.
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
func (o Options) watched(all Row) []string {
	if len(o.Ignore) == 0 {
		return o.Columns
	}
	ignored := func(column string) bool { return all.index(o.Ignore, column) >= 0 }
	return slices.DeleteFunc(slices.Concat(all.columns, all.omitted), ignored)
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
	if slices.ContainsFunc(r.options.watched(after), mayDiffer) {
		return false
	}

	after.reads = &columnReads{listed: true}
	returned := false
	guard.Run(func() error {
		r.call(after)
		return nil
	}, func(panicked error) { returned = panicked == nil })
	return returned && !slices.ContainsFunc(after.reads.names, mayDiffer)
}

// Column describes a column for [Sink.CheckColumns].
//
// For authors of sources.
type Column struct {
	Name     string
	Type     string // as the database names it; for a domain of integers or UUIDs, its base type
	Key      bool   // its type is valid in Options.Keys
	Omitted  bool   // it is generated, and therefore not in the rows
	OldValue bool   // updates and deletes reveal its old value
}

// CheckColumns compares the [Options] of a table's rules with its columns. It returns the columns whose old values the
// rules need but do not get. The error wraps ErrSetup.
func (s *Sink) CheckColumns(table string, columns []Column, ignoreCase bool) (withoutOld []string, err error) {
	var names []string
	sent := Row{ignoreCase: ignoreCase}
	for _, c := range columns {
		names = append(names, c.Name)
		if !c.Omitted {
			sent.columns = append(sent.columns, c.Name)
		}
	}

	var problems []string
	for _, r := range s.feed.rules[table] {
		o := r.options
		for _, name := range slices.Concat(o.Keys, o.Columns, o.Ignore) {
			switch i := sent.index(names, name); {
			case i < 0:
				problems = append(problems, fmt.Sprintf("%s has no column %q, only %s", table, name, errlist.Names(names)))
			case columns[i].Omitted && !slices.Contains(o.Ignore, name):
				problems = append(problems, fmt.Sprintf("the column %s of %s is generated, and is not logged: name the columns that it is computed from", name, table))
			case !columns[i].Key && slices.Contains(o.Keys, name):
				problems = append(problems, fmt.Sprintf("the column %s of %s has the type %s: a key must be an integer, text, a UUID or an enum of PostgreSQL", name, table, columns[i].Type))
			}
		}
		for _, name := range o.Keys {
			if i := sent.index(names, name); i >= 0 && r.declaration != nil {
				r.declaration.NoteKeyType(columns[i].Type)
			}
		}
		for _, name := range slices.Concat(o.Keys, o.watched(sent)) {
			if i := sent.index(names, name); i >= 0 && !columns[i].OldValue {
				withoutOld = append(withoutOld, names[i])
			}
		}
	}

	var errs []error
	slices.Sort(problems)
	for _, problem := range slices.Compact(problems) {
		errs = append(errs, fmt.Errorf("%w: %s", ErrSetup, problem))
	}
	slices.Sort(withoutOld)
	return slices.Compact(withoutOld), errlist.Join(errs...)
}
