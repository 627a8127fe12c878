package feed

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearside/nearside/internal/errlist"
)

// Row is an inserted, updated or deleted row. It is valid only during the callback that receives it.
//
// An UPDATE yields the new row and, if the source provides it, the old row, which may contain only the
// key.
type Row struct {
	columns []string
	values  [][]byte
	decode  func(column int) ([]byte, error) // replaces values; see NewLazyRow

	ignoreCase bool     // see IgnoreCase
	complete   bool     // see Complete
	omitted    []string // see Complete

	reliable []string // nil if all columns are; see Updated
	oldOnly  bool     // hide the other columns
	integers func(column, text string) (int64, bool)
	reads    *columnReads
}

// columnReads records which kinds of columns a rule has read.
type columnReads struct {
	reliable   bool   // its old value is known
	unreliable string // its old value is unknown
	missing    string // the row does not have it
	absent     string // no row of the table has it
	err        error  // it could not be decoded

	listed bool // fill names
	names  []string
}

// NewRow returns a row with the given columns and their values as text. A nil value is NULL or
// unknown.
//
// For authors of sources.
func NewRow(columns []string, values [][]byte) Row { return Row{columns: columns, values: values} }

// NewLazyRow returns a row that decodes a column when a rule reads it. decode receives the index of the column,
// and returns its text, or nil for NULL. If it fails, the rule invalidates its whole cache.
//
// For authors of sources.
func NewLazyRow(columns []string, decode func(column int) ([]byte, error)) Row {
	return Row{columns: columns, decode: decode}
}

// Updated marks the row as part of an update or delete for which the source knows the old values of
// only the given columns. See [Keys] and [Tags] for rules that read another column.
//
// For authors of sources.
func (r Row) Updated(same []string) Row {
	r.reliable = append(make([]string, 0, len(same)), same...)
	return r
}

// IgnoreCase returns a row whose column names match without regard to case, as in MySQL.
//
// For authors of sources.
func (r Row) IgnoreCase() Row {
	r.ignoreCase = true
	return r
}

// Complete declares that the source never supplies other columns of the table than those of the row and the omitted
// ones. A rule that reads another invalidates its whole cache, and Check reports it.
//
// For authors of sources.
func (r Row) Complete(omitted ...string) Row {
	r.complete = true
	r.omitted = omitted
	return r
}

// index returns the position of a column among names, or -1.
func (r Row) index(names []string, column string) int {
	if i := slices.Index(names, column); i >= 0 || !r.ignoreCase {
		return i
	}
	return indexFold(names, column)
}

func indexFold(names []string, column string) int {
	return slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, column) })
}

// neverSupplies reports whether a column that the row lacks is missing from all rows of its table.
func (r Row) neverSupplies(column string) bool {
	if r.complete {
		return r.index(r.omitted, column) < 0
	}
	return indexFold(r.columns, column) >= 0 // the rule has the wrong case
}

// Immutable declares that no UPDATE ever changes the given columns, so their new values are also their old
// ones. A rule that reads them from the result needs the whole old row only for deletes and NULLs.
func (r Row) Immutable(columns ...string) Row {
	for _, column := range columns {
		if i := r.index(r.columns, column); r.reliable != nil && i >= 0 && r.value(i) != nil {
			r.reliable = append(slices.Clip(r.reliable), column)
		}
	}
	return r
}

// WithIntegers returns a row whose Int64 and Uint64 try decode first, for a source that encodes some numbers
// in another form than decimal digits.
//
// For authors of sources.
func (r Row) WithIntegers(decode func(column, text string) (n int64, ok bool)) Row {
	r.integers = decode
	return r
}

// Lookup returns a column as text. It reports false if the column is NULL or unknown: a source may
// omit columns that an update did not change, and all but the key of an old row. Reading a column that the
// source never supplies, such as a misspelled one, invalidates the whole cache, and Check reports it.
func (r Row) Lookup(column string) (text string, known bool) {
	i := r.index(r.columns, column)
	unreliable := r.reliable != nil && r.index(r.reliable, column) < 0
	if r.reads != nil && r.reads.listed {
		r.reads.names = append(r.reads.names, column)
	}
	switch {
	case r.reads == nil:
	case i < 0 && r.neverSupplies(column):
		r.reads.absent = column
	case unreliable:
		r.reads.unreliable = column
	case i < 0:
		r.reads.missing = column
	default:
		r.reads.reliable = true
	}
	if i < 0 || unreliable && r.oldOnly {
		return "", false
	}
	value := r.value(i)
	return string(value), value != nil
}

func (r Row) value(i int) []byte {
	if r.decode == nil {
		if i < len(r.values) {
			return r.values[i]
		}
		return nil
	}
	value, err := r.decode(i)
	if err == nil {
		return value
	}
	if r.reads != nil {
		r.reads.err = cmp.Or(r.reads.err, fmt.Errorf("the column %q: %w", r.columns[i], err))
	}
	return nil
}

// Text returns a column as text, and an error if Lookup reports false.
func (r Row) Text(column string) (string, error) {
	text, known := r.Lookup(column)
	if known {
		return text, nil
	}
	if r.index(r.columns, column) < 0 {
		return "", fmt.Errorf("there is no column %q among %s", column, errlist.Names(r.columns))
	}
	return "", fmt.Errorf("the column %q is NULL or unavailable", column)
}

// Int64 returns an integer column.
func (r Row) Int64(column string) (int64, error) { return integer(r, column, strconv.ParseInt) }

// Uint64 returns an unsigned integer column.
func (r Row) Uint64(column string) (uint64, error) { return integer(r, column, strconv.ParseUint) }

func integer[N int64 | uint64](r Row, column string, parse func(string, int, int) (N, error)) (N, error) {
	text, err := r.Text(column)
	if err != nil {
		return 0, err
	}
	if r.integers != nil {
		name := r.columns[r.index(r.columns, column)] // as the source spells it
		if n, ok := r.integers(name, text); ok {
			text = strconv.FormatInt(n, 10)
		}
	}
	n, err := parse(text, 10, 64)
	if failure, ok := errors.AsType[*strconv.NumError](err); ok {
		failure.Num = "..." // feeds log the error, and the content may be secret
		return 0, fmt.Errorf("the column %q: %w", column, failure)
	}
	return n, nil
}
