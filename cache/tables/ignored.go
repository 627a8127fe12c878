package tables

import (
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/go-nearside/nearside/internal/deepcopy"
)

// ignoredFields holds the folded names of the fields of a result that may be stale, because they hold an ignored column.
type ignoredFields map[string]bool

func (ignored ignoredFields) add(name string) {
	if folded, _ := fold(name); folded != "" {
		ignored[folded] = true
	}
}

func (ignored ignoredFields) has(name string) bool {
	folded, _ := fold(name)
	return ignored[folded]
}

// ignore adds columns that the function, or one that it calls, has declared with Ignore.
func (f *function) ignore(columns []string) {
	for _, column := range columns {
		for known := f.ignored.Load(); !known.has(column); known = f.ignored.Load() {
			more := maps.Clone(*known)
			if hasField := more.addColumn(f.result, column); !hasField {
				f.unnamed.Store(true)
			}
			if f.ignored.CompareAndSwap(known, &more) {
				break
			}
		}
	}
}

// addColumn adds the fields that are named like a column, or whose tags name it. If there are none, it adds those that resemble it.
// It reports whether it has found any.
func (ignored ignoredFields) addColumn(result reflect.Type, column string) (hasField bool) {
	ignored.add(column)
	var exact, similar []string
	for _, field := range fieldsIn(result, map[reflect.Type]bool{}) {
		switch {
		case isNamed(field, column):
			exact = append(exact, field.Name)
		case strings.HasSuffix(words(field.Name), words(column)):
			similar = append(similar, field.Name)
		}
	}
	if len(exact) == 0 {
		exact = similar
	}
	for _, name := range exact {
		ignored.add(name)
	}
	return len(exact) > 0
}

// mayExplain reports whether an ignored column can have changed the other fields of a result. It can select or sort the rows, and a
// field can be computed from it.
func (ignored ignoredFields) mayExplain(cached, loaded deepcopy.Source, fields []string) bool {
	if len(ignored) == 0 {
		return false
	}
	otherRows := loaded.Value == nil || !ignored.equalInAnyOrder(cached, loaded, shapeOnly)
	if otherRows || slices.ContainsFunc(fields, ignored.endsPath) {
		return true
	}
	changedToo := len(ignoredFields{}.differences(cached, loaded)) != len(fields)
	return changedToo
}

// endsPath reports whether a path ends with the words of an ignored field, as .AuthorSeenAt does.
func (ignored ignoredFields) endsPath(path string) bool {
	for i, r := range path {
		mayBeginWord := !unicode.IsLower(r)
		if mayBeginWord && ignored.has(path[i:]) {
			return true
		}
	}
	return false
}

// fieldsIn returns the fields of all structs in a type.
func fieldsIn(t reflect.Type, seen map[reflect.Type]bool) (fields []reflect.StructField) {
	if seen[t] {
		return nil
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return fieldsIn(t.Elem(), seen)
	case reflect.Struct:
		for field := range t.Fields() {
			fields = append(fields, field)
			fields = append(fields, fieldsIn(field.Type, seen)...)
		}
	}
	return fields
}

// taggedColumn finds the names in tags such as db:"seen_at" and gorm:"not null;column:seen_at".
var taggedColumn = regexp.MustCompile(`(?::"|column:)(\w+)["',;]`)

func isNamed(field reflect.StructField, column string) bool {
	name := ignoredFields{}
	name.add(column)
	inTag := func(match []string) bool { return name.has(match[1]) }
	return name.has(field.Name) || slices.ContainsFunc(taggedColumn.FindAllStringSubmatch(string(field.Tag), -1), inTag)
}

var word = regexp.MustCompile(`\p{Lu}+[\p{Ll}\d]*|[\pL\d]+`)

// words returns a name with a space before each word, and without a final "at". LastSeen thus ends like seen_at.
func words(name string) string {
	all := " " + strings.ToLower(strings.Join(word.FindAllString(name, -1), " "))
	return strings.TrimSuffix(all, " at")
}
