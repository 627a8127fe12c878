package tables

import (
	"reflect"
	"slices"
	"strings"
)

// This file finds the rows that the dependencies of a function declare for one call.

// selection is what the arguments of a call say about a dependency. It is zero unless that is a Key or Field.
type selection struct {
	keys     keys
	everyRow bool // no key selects the rows of its table
}

func (f *function) selectionsOf(passed []reflect.Value) []selection {
	all := make([]selection, len(f.dependencies))
	var selectedTables []string
	for i, d := range f.dependencies {
		if d.from != fromArgument {
			continue
		}
		all[i].keys = d.keysIn(passed[d.index].Interface())
		cloneEach(all[i].keys.texts)
		cloneEach(all[i].keys.labels)
		if all[i].keys.nonZero {
			selectedTables = append(selectedTables, d.table)
		}
	}

	for i, d := range f.dependencies {
		if d.from != fromArgument {
			continue
		}
		null := all[i].keys.null // a query can select the rows in which a key is NULL, and no key rule reports those
		if null || !slices.Contains(selectedTables, d.table) {
			all[i] = selection{keys: keys{null: null}, everyRow: true}
		}
	}
	return all
}

// cloneEach gives strings their own memory, because frameworks built on fasthttp reuse that of a request.
func cloneEach(texts []string) {
	for i, text := range texts {
		texts[i] = strings.Clone(text)
	}
}

// rowsOf returns the rule and the keys of the dependency at an index. result may be nil for a Key, Field or Table.
func (f *function) rowsOf(index int, selections []selection, result any) (*rule, keys) {
	d := f.dependencies[index]
	switch {
	case selections[index].everyRow:
		return f.tableRules[index], keys{}
	case d.coversInserts(), result == nil:
		return f.rules[index], selections[index].keys
	case d.from == fromResult:
		return f.rules[index], d.keysIn(f.valueAt(result, d.index))
	}
	var read keys
	for _, element := range reflect.ValueOf(f.valueAt(result, d.index)).Seq2() {
		read.merge(d.keysIn(element.Interface()))
	}
	return f.rules[index], read
}

// addRows adds the rows of the dependency at an index to all. A call without a key depends on the rule of that key too, because
// v0.7.0 has stored and invalidated the results for zero under it.
func (f *function) addRows(all reads, index int, selections []selection, result any) {
	all.add(f.rowsOf(index, selections, result))
	if selections[index].everyRow {
		all.add(f.rules[index], keys{unknown: true})
	}
}

// keysIn returns the keys of a bound dependency in an argument, a result or an element.
func (d Dependency) keysIn(input any) (read keys) {
	if isNil(input) {
		return read
	}
	if d.key != nil {
		input = d.key(input)
	}
	read.add(reflect.ValueOf(input))
	return read
}

// identifiesRows reports whether the keys of a result cover the rows that could change it. A result without any key means that
// nothing was found, which an insert would change.
func (f *function) identifiesRows(selections []selection, result any) bool {
	for i, d := range f.dependencies {
		_, read := f.rowsOf(i, selections, result)
		if d.coversInserts() || read.nonZero {
			return true
		}
	}
	return false
}
