package tables

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
)

// A driver, or the function itself, may convert a key to the type of its column in any way, as when an integer stands for a
// label. A key that is not already of that type therefore has no reliable text.

// columnKind is the class of a key column's type.
type columnKind int32

const (
	unknownColumn columnKind = iota // only pgfeed and mysqlfeed read the catalog
	integerColumn
	uuidColumn
	textColumn // also an enum
)

var kindNames = [...]string{integerColumn: "an integer", uuidColumn: "a UUID", textColumn: "text or an enum"}

var (
	integerType = regexp.MustCompile(`^((tiny|small|medium|big)?int(eger)?|numeric|decimal)\b`)
	// A zero value stands for a row that a join has not found.
	integerText = regexp.MustCompile(`^(\s*[+-]?\d+\s*)?$`)
	uuidText    = regexp.MustCompile(`^(\{?([[:xdigit:]]{4}-?){8}\}?)?$`)
)

func kindOfColumn(columnType string) columnKind {
	switch {
	case columnType == "":
		return unknownColumn
	case columnType == "uuid":
		return uuidColumn
	case integerType.MatchString(columnType):
		return integerColumn
	}
	return textColumn
}

// suit reports whether the texts of the keys are those of the rows that they find in a column.
func (k keys) suit(column columnKind) bool {
	allMatch := func(form *regexp.Regexp) bool {
		return !slices.ContainsFunc(k.texts, func(text string) bool { return !form.MatchString(text) })
	}
	switch {
	case k.unknown:
		return false
	case column == integerColumn:
		return allMatch(integerText)
	case slices.ContainsFunc(k.labels, hasNoTag):
		return false
	case column == uuidColumn:
		return allMatch(uuidText)
	case column == textColumn:
		return !k.notText
	}
	return true
}

func hasNoTag(text string) bool {
	_, ok := fold(text)
	return !ok
}

// reportKey reports that a key of the dependency at an index does not suit its column.
func (f *function) reportKey(index int) {
	d, r := f.dependencies[index], f.rules[index]
	what := fmt.Sprintf("has a key of the type %v that may be spelled differently in %s.%s", d.keyType, d.table, d.column)
	if kind := r.kind(); kind != unknownColumn {
		what += ", which is " + kindNames[kind]
	}
	f.report("key "+r.prefix, what, "its results depend on the whole table", "declare the key with Field, Result or Each, and a function that returns it as the column stores it")
}

// reportKeyTypes reports the keys that cannot suit their column, whatever their value.
func (s *Set) reportKeyTypes() {
	s.mu.Lock()
	functions := s.functions
	s.mu.Unlock()
	for _, f := range functions {
		for i, d := range f.dependencies {
			kind := f.rules[i].kind()
			if (kind == textColumn || kind == uuidColumn) && isInteger(d.keyType) {
				f.reportKey(i)
			}
		}
	}
}

// isInteger reports whether all keys of a type are integers.
func isInteger(t reflect.Type) bool {
	switch kind := t.Kind(); {
	case reflect.PointerTo(t).Implements(valuerType):
		return false
	case kind == reflect.Pointer, kind == reflect.Slice:
		return isInteger(t.Elem())
	}
	return reflect.Zero(t).CanInt() || reflect.Zero(t).CanUint()
}
