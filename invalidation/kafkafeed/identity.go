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

// identity is what the updates of a table have revealed about its replica identity.
type identity int

const (
	unknownIdentity identity = iota
	partialIdentity
	fullIdentity
)

// withoutFillers returns the columns of an old row that are known to be real. after is nil for a delete.
func (d *decoder) withoutFillers(id tableID, before, after object, primaryKey []string, s schema) object {
	keyOnly := before == nil || onlyFillers(before, primaryKey, s)
	switch {
	case after == nil:
	case keyOnly:
		d.identities[id] = partialIdentity
	case suggestsFullIdentity(before, after, s):
		d.identities[id] = fullIdentity
	}
	switch known := d.identities[id]; {
	case keyOnly, known == partialIdentity && primaryKey != nil: // without a schema, defaults cannot be recognized
		return before.only(primaryKey)
	case known == fullIdentity:
		return before
	}
	logged := maps.Clone(before)
	maps.DeleteFunc(logged, func(column string, value json.RawMessage) bool {
		return !slices.Contains(primaryKey, column) && isFiller(value, s.field(column))
	})
	return logged
}

// suggestsFullIdentity reports whether an update is unlike those of a table whose identity is an index. These have an old
// row only if a column of the index has changed, and the other columns then seem to change from fillers.
func suggestsFullIdentity(before, after object, s schema) bool {
	var valueChanged, fillerChanged bool
	for column, old := range before {
		changed := !bytes.Equal(old, after[column])
		switch field := s.field(column); {
		case isFiller(old, field):
			fillerChanged = fillerChanged || changed
		case field.Optional: // such an index has no nullable column
			return true
		default:
			valueChanged = valueChanged || changed
		}
	}
	return !valueChanged || !fillerChanged
}

// zeroValue matches the JSON of NULL and of the zero of each type, in each of Debezium's modes.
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
