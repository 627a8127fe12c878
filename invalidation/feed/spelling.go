package feed

import (
	"encoding/hex"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"uuid"
)

// spellingError means that a rule derives its key from a column that the database finds under several spellings.
type spellingError struct{ column string }

func (e *spellingError) Error() string {
	return fmt.Sprintf("the rule reads the column %q, whose type or collation lets the database find one value under several spellings", e.column)
}

const spellingRemedy = "set Hooks.Normalize of the cache, so that they share an entry, or let it return its argument if the key does not contain the column; " +
	"see 'Several spellings of one key' in docs/keys.md"

// checkSpelling returns an error if a function has read an inexact column of the row. A UUID is unmistakable, so it counts only
// if its text is in the key.
func (r Row) checkSpelling(read, inexact []string, key any) error {
	for _, column := range read {
		if r.index(inexact, column) < 0 {
			continue
		}
		text, known := r.Lookup(column)
		id, err := uuid.Parse(text)
		if known && (err != nil || r.keepsText(id, read, inexact, key)) {
			return &spellingError{column}
		}
	}
	return nil
}

// keepsText reports whether a key has a UUID as text, which no exact column has supplied, as a path might.
func (r Row) keepsText(id uuid.UUID, read, inexact []string, key any) bool {
	digits := hex.EncodeToString(id[:])
	mentions := func(text string) bool {
		return strings.Contains(strings.ToLower(strings.ReplaceAll(text, "-", "")), digits)
	}
	supplies := func(column string) bool {
		text, _ := r.Lookup(column)
		return r.index(inexact, column) < 0 && mentions(text)
	}
	return slices.ContainsFunc(appendTexts(nil, reflect.ValueOf(key)), mentions) && !slices.ContainsFunc(read, supplies)
}

// appendTexts appends the strings of a key.
func appendTexts(texts []string, key reflect.Value) []string {
	switch key.Kind() {
	case reflect.String:
		return append(texts, key.String())
	case reflect.Interface:
		return appendTexts(texts, key.Elem())
	case reflect.Struct:
		for _, field := range key.Fields() {
			texts = appendTexts(texts, field)
		}
	case reflect.Array:
		for i := range key.Len() {
			texts = appendTexts(texts, key.Index(i))
		}
	}
	return texts
}

// hasText reports whether a type of keys can contain a string.
func hasText(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Array:
		return hasText(t.Elem())
	case reflect.Struct:
		return slices.ContainsFunc(slices.Collect(t.Fields()), func(f reflect.StructField) bool { return hasText(f.Type) })
	}
	return t.Kind() == reflect.String || t.Kind() == reflect.Interface
}

// probe is the outcome of calling the function of a rule with a row of placeholders.
type probe struct {
	row  Row
	read []string
	key  any // nil if it has failed
}

// probe calls the rule's function with values that most functions can parse, so that they read on. sent has the names of the
// columns that are in the rows.
func (r *rule) probe(columns []Column, sent Row) probe {
	p := probe{row: sent}
	for i, c := range columns {
		switch {
		case c.Omitted:
		case c.Type == "uuid":
			p.row.values = append(p.row.values, fmt.Appendf(nil, "ffffffff-ffff-4fff-bfff-%012x", i))
		default:
			p.row.values = append(p.row.values, []byte("1"))
		}
	}
	p.read, p.key, _ = r.reads(p.row)
	return p
}
