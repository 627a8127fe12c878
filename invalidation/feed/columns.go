package feed

import (
	"fmt"
	"slices"

	"github.com/go-nearside/nearside/internal/errlist"
)

// Column describes a column for [Sink.CheckColumns].
//
// For authors of sources.
type Column struct {
	Name     string
	Type     string   // as the database names it; for a domain of integers or UUIDs, its base type
	Key      bool     // its type is valid in Options.Keys
	Omitted  bool     // it is generated, and therefore not in the rows
	OldValue bool     // updates and deletes reveal its old value
	Inexact  bool     // the database finds one value under several spellings
	Inputs   []string // if it is omitted, the columns from which it is generated
}

// CheckColumns compares a table's rules and their [Options] with its columns. It returns the columns whose old values the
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
		if err := r.learn(columns, sent); err != nil {
			problems = append(problems, fmt.Sprintf("%s of %s: %v: %s", r.name, table, err, spellingRemedy))
		}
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
		for _, name := range slices.Concat(o.Keys, r.watched(sent)) {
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

// ruleCatalog is what the columns of its table mean for a rule. It is immutable.
type ruleCatalog struct {
	sent    []string // the columns that its rows should have
	ignore  []string // Options.Ignore, without the inputs of generated columns that matter
	inexact []string // the columns whose text must not reach its key
	probed  probe
}

func (c *ruleCatalog) inexactColumns() []string {
	if c == nil {
		return nil
	}
	return c.inexact
}

// learn records the columns of the rule's table. It returns an error if the function is known to read an inexact one. sent
// has the names of those that are in the rows.
func (r *rule) learn(columns []Column, sent Row) error {
	c := &ruleCatalog{sent: sent.columns, ignore: slices.Clone(r.options.Ignore)}
	for _, column := range columns {
		if sent.index(r.options.Ignore, column.Name) < 0 {
			c.ignore = slices.DeleteFunc(c.ignore, func(name string) bool { return sent.index(column.Inputs, name) >= 0 })
		}
		if column.Inexact && r.keepsSpelling {
			c.inexact = append(c.inexact, column.Name)
		}
	}
	if earlier := r.catalog.Load(); earlier != nil { // the function may be running by now
		c.probed = earlier.probed
	} else if len(c.inexact) > 0 {
		c.probed = r.probe(columns, sent)
	}
	r.catalog.Store(c)
	return c.probed.row.checkSpelling(c.probed.read, c.inexact, c.probed.key)
}
