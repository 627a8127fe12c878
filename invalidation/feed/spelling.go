package feed

import (
	"fmt"
	"reflect"
	"slices"
	"uuid"
)

// spellingError means that a rule derives its key from a column that the database finds under several spellings.
type spellingError struct{ column string }

func (e *spellingError) Error() string {
	return fmt.Sprintf("the rule reads the column %q, whose type or collation lets the database find one value under several spellings", e.column)
}

const spellingRemedy = "set Hooks.Normalize of the cache, so that they share an entry; see 'Several spellings of one key' in docs/keys.md"

// checkSpelling returns an error if a function has read an inexact column of the row, unless it has parsed that into a UUID
// of its key.
func (r Row) checkSpelling(read, inexact []string, key any) error {
	parsed := appendUUIDs(nil, reflect.ValueOf(key))
	for _, column := range inexact {
		if r.index(read, column) < 0 {
			continue
		}
		text, known := r.Lookup(column)
		id, err := uuid.Parse(text)
		field := slices.Index(parsed, id)
		switch {
		case !known: // NULL has no spelling
		case err == nil && field >= 0:
			parsed = slices.Delete(parsed, field, field+1)
		default:
			return &spellingError{column}
		}
	}
	return nil
}

// appendUUIDs appends the parts of a key that are arrays of 16 bytes.
func appendUUIDs(ids []uuid.UUID, key reflect.Value) []uuid.UUID {
	switch key.Kind() {
	case reflect.Interface:
		return appendUUIDs(ids, key.Elem())
	case reflect.Struct:
		for _, field := range key.Fields() {
			ids = appendUUIDs(ids, field)
		}
	case reflect.Array:
		var id uuid.UUID
		if key.Len() == len(id) && key.Type().Elem().Kind() == reflect.Uint8 {
			for i := range id {
				id[i] = byte(key.Index(i).Uint())
			}
			return append(ids, id)
		}
		for i := range key.Len() {
			ids = appendUUIDs(ids, key.Index(i))
		}
	}
	return ids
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
	key  any
}

// probe calls the rule's function with values that most functions can parse, so that they read on. sent has the names of the
// columns that are in the rows.
func (r *rule) probe(columns []Column, sent Row) probe {
	p := probe{row: sent}
	var uuids []string
	for i, c := range columns {
		switch {
		case c.Omitted:
		case c.Type == "uuid":
			uuids = append(uuids, c.Name)
			p.row.values = append(p.row.values, fmt.Appendf(nil, "ffffffff-ffff-4fff-bfff-%012x", i))
		default:
			p.row.values = append(p.row.values, []byte("1"))
		}
	}
	p.read, p.key, _ = r.reads(p.row)
	if p.key == nil { // only real rows can show which of these it parses
		p.read = slices.DeleteFunc(p.read, func(name string) bool { return sent.index(uuids, name) >= 0 })
	}
	return p
}
