package pgfeed

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// maxStatements bounds the advice for a table with many partitions.
const maxStatements = 10

// checkColumns compares the options of the rules with the tables. The findings are about replica identities.
func (ts tables) checkColumns(to *feed.Sink) (found []cache.Finding, err error) {
	for _, t := range ts {
		withoutOld, problems := to.CheckColumns(t.asked, t.columns(), false)
		err = errlist.Join(err, problems)
		if len(withoutOld) > 0 {
			found = append(found, cache.Finding{
				Severity: cache.SeverityWarning,
				What:     fmt.Sprintf("PostgreSQL does not log the old values of %s in %s", abbreviate(withoutOld), t.asked),
				Why:      "updates and deletes invalidate more than they need to",
				Do:       t.identityRemedy(),
			})
		}
		if large := t.partWithLargeValues(); large != nil && large.FullIdentity {
			found = append(found, cache.Finding{
				Severity: cache.SeverityWarning,
				What:     fmt.Sprintf("%s has large values and REPLICA IDENTITY FULL", large.quoted()),
				Why:      "each update or delete writes all of the old row to the WAL, also its unchanged values",
				Do:       "unless another program needs that, " + t.remedyForLargeValues(),
			})
		}
	}
	return found, err
}

func (t *table) columns() []feed.Column {
	columns := slices.Clone(t.family[0].Columns)
	for i := range columns {
		lacks := func(r catalogRow) bool { return r.hasRows() && !slices.Contains(r.Identity, columns[i].Name) }
		columns[i].OldValue = !slices.ContainsFunc(t.family, lacks)
	}
	return columns
}

func (r *catalogRow) hasRows() bool { return r.Kind == ordinaryTable && r.Logged }

// partWithLargeValues returns the table or a partition whose values in its TOAST table would dominate its old rows, or nil.
func (t *table) partWithLargeValues() *catalogRow {
	const minBytes, minBytesPerRow = 1 << 20, 1 << 10
	for i, r := range t.family {
		if r.hasRows() && r.ToastBytes >= max(minBytes, minBytesPerRow*r.RowCount) {
			return &t.family[i]
		}
	}
	return nil
}

func (t *table) remedyForLargeValues() string {
	return fmt.Sprintf("create a unique index of %s on its primary key and the small NOT NULL columns that are declared as keys or in Columns, "+
		"set REPLICA IDENTITY USING INDEX, and replace Ignore with Columns; or move the large columns to a table of their own", t.asked)
}

func (t *table) identityRemedy() string {
	if t.partWithLargeValues() != nil {
		return t.remedyForLargeValues() + "; REPLICA IDENTITY FULL would write them to the WAL with each update"
	}
	if slices.ContainsFunc(t.family[0].Columns, func(c feed.Column) bool { return c.Omitted }) {
		return fmt.Sprintf("create a unique index of %s on its primary key and these columns, and set REPLICA IDENTITY USING INDEX; "+
			"from PostgreSQL 18, REPLICA IDENTITY FULL makes updates of a table with a generated column fail", t.asked)
	}
	var statements []string
	for _, r := range t.family {
		if r.hasRows() && !r.FullIdentity && len(statements) < maxStatements {
			statements = append(statements, "ALTER TABLE "+r.quoted()+" REPLICA IDENTITY FULL")
		}
	}
	return "run " + strings.Join(statements, "; ")
}

func abbreviate(columns []string) string {
	const shown = 4
	if len(columns) <= shown {
		return strings.Join(columns, ", ")
	}
	return fmt.Sprintf("%s and %d more columns", strings.Join(columns[:shown-1], ", "), len(columns)-shown+1)
}
