package kafkafeed

import (
	"bytes"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
)

// PostgreSQL logs only the columns of a table's replica identity in an old row. Debezium fills the others with NULL, the
// column's default or the zero of its type, and does not say which those are.

// identity is what the events of a table have revealed about its replica identity.
type identity struct {
	partial bool            // an update had no old row, and none since has looked whole
	logged  map[string]bool // the columns that have shown a real old value since then
}

// withoutFillers returns the columns of an old row that are known to be real. after is nil for a delete.
func (d *decoder) withoutFillers(id tableID, before, after object, primaryKey []string, s schema) object {
	known := d.identities[id]
	hasNoOldRow := before == nil && after != nil
	if known == nil || hasNoOldRow {
		known = &identity{partial: hasNoOldRow, logged: map[string]bool{}}
		d.identities[id] = known
	}
	if before == nil || onlyFillers(before, primaryKey, s) {
		return before.only(primaryKey)
	}

	looksWhole, provesFull := examine(before, after, s)
	known.partial = known.partial && !looksWhole
	if known.partial && primaryKey != nil { // without a schema, defaults cannot be recognized
		return before.only(primaryKey)
	}
	for column, value := range before {
		if provesFull || !isFiller(value, s.field(column)) {
			known.logged[column] = true
		}
	}
	if looksWhole {
		return before
	}
	return before.only(append(slices.Collect(maps.Keys(known.logged)), primaryKey...))
}

// examine compares an event with those of a table whose identity is an index. Such an index has no nullable column. An update
// has an old row only if one of its columns has changed, and the other columns then seem to change from fillers, unless they
// happen to have such values.
func examine(before, after object, s schema) (looksWhole, provesFull bool) {
	var valueChanged, fillerChanged bool
	for column, old := range before {
		changed := !bytes.Equal(old, after[column])
		switch field := s.field(column); {
		case isFiller(old, field):
			fillerChanged = fillerChanged || changed
		case field.Optional:
			return true, true
		default:
			valueChanged = valueChanged || changed
		}
	}
	if after == nil {
		return false, false
	}
	return !valueChanged || !fillerChanged, !valueChanged
}

// zeroValue matches the JSON of NULL and of the zero of each type, with Debezium's default settings.
var zeroValue = regexp.MustCompile(`^(?:null|false|\[\]|\{\}|"\{\}"|"AA=="|"?[0.]*"?|"[0-]{36}"|"1970-01-01.*|"00:00:00[0.]*Z"|"P0Y0M0DT0H0M0S"|` +
	`\{"scale":0,"value":"AA=="\}|\{"x":0.0,"y":0.0,.*)$`)

// isFiller reports whether a value in an old row may stand for a column that PostgreSQL did not log.
func isFiller(value json.RawMessage, field schema) bool {
	return zeroValue.Match(value) || bytes.Equal(value, field.Default)
}

// onlyFillers reports whether a row has columns besides its primary key, and all may be fillers.
func onlyFillers(row object, primaryKey []string, s schema) bool {
	others := false
	for column, value := range row {
		if !slices.Contains(primaryKey, column) {
			others = true
			if !isFiller(value, s.field(column)) {
				return false
			}
		}
	}
	return others
}
