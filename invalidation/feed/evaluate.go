package feed

import (
	"errors"
	"fmt"
	"slices"
)

// ErrSkip is returned by the function of a rule for a row that affects no entry, such as a user
// without an email address in a cache keyed by email. If the function read a column that the source
// did not provide, the row cannot safely be skipped, and everything is invalidated instead.
var ErrSkip = errors.New("feed: skip this row")

// errUndecodable means that the source could not provide a column that a rule has read.
var errUndecodable = errors.New("a row cannot be decoded")

// absentColumnError means that a rule has read a column that the source never supplies.
type absentColumnError struct {
	column   string
	supplied []string
}

func (e *absentColumnError) Error() string {
	return fmt.Sprintf("there is no column %q among %q", e.column, e.supplied)
}

const absentColumnRemedy = "correct the name in the rule, or make the source send the column; PostgreSQL omits generated columns"

// oldValueError means that the result of a rule depends on a column whose old value is unknown.
type oldValueError struct{ column string }

func (e *oldValueError) Error() string {
	return fmt.Sprintf("the source does not provide the old value of column %q", e.column)
}

func (e *oldValueError) remedy(table string) string {
	return fmt.Sprintf("make the source send it (with pgfeed and a NOT NULL column, REPLICA IDENTITY USING INDEX on the primary key and %q; "+
		"otherwise ALTER TABLE %s REPLICA IDENTITY FULL; on each partition too), "+
		"or see docs/postgresql.md for rules that avoid old values: a tag for each row, or Row.Immutable for updates", e.column, table)
}

// evaluate calls the function of a rule and records the columns that it reads. It returns ErrSkip only if the
// row can safely be skipped.
func evaluate[T any](f func(Row) (T, error), row Row, listed bool) (result T, reads *columnReads, err error) {
	reads = &columnReads{listed: listed}
	row.reads = reads
	result, err = f(row)
	switch {
	case reads.absent != "":
		err = &absentColumnError{reads.absent, slices.Concat(row.columns, row.omitted)}
	case reads.err != nil:
		err = fmt.Errorf("%w: %w", errUndecodable, reads.err)
	case reads.unreliable != "" && err != nil:
		err = &oldValueError{reads.unreliable}
	case reads.missing != "" && errors.Is(err, ErrSkip):
		err = fmt.Errorf("the source does not provide column %q", reads.missing)
	}
	return result, reads, err
}

// keyOf returns the key of a row, unless it may have had another one before, or be cached under another spelling of an inexact column.
func keyOf[K any](key func(Row) (K, error), row Row, inexact []string) (K, error) {
	k, reads, err := evaluate(key, row, len(inexact) > 0)
	if err != nil {
		return k, err
	}
	if reads.unreliable != "" {
		return k, &oldValueError{reads.unreliable}
	}
	if len(inexact) == 0 {
		return k, nil
	}
	return k, row.checkSpelling(reads.names, inexact, k)
}

// tagsOf returns the tags of a row. If they depend on a column whose old value is unknown, the rule must also
// derive a tag from the known columns alone, because nothing else reaches the entries that show the old row.
func tagsOf(tags func(Row) ([]string, error), row Row) ([]string, error) {
	names, reads, err := evaluate(tags, row, false)
	if err != nil || reads.unreliable == "" {
		return names, err
	}
	names = slices.Clone(names) // the function may reuse its slice
	row.oldOnly = true
	old, oldReads, err := evaluate(tags, row, false)
	if err != nil || len(old) == 0 || !oldReads.reliable {
		return nil, &oldValueError{reads.unreliable}
	}
	return append(names, old...), nil
}
