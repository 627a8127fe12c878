package tables

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/option"
)

// bind checks a dependency against the function, and completes it.
func (s *signature) bind(d Dependency) (_ Dependency, err error) {
	switch {
	case d.table == "", d.column == "" && d.from != wholeTable, slices.Contains(slices.Concat(d.columns, d.ignore), ""):
		err = errors.New("a table or column has an empty name")
	case len(d.columns) > 0 && len(d.ignore) > 0:
		err = errors.New("it has both Columns and Ignore; use one")
	case d.input != nil && d.key == nil:
		err = errors.New("its function is nil")
	case d.hasArg && d.from != fromArgument:
		err = errors.New("Arg applies only to Key and Field")
	case d.from == fromArgument:
		d.index, err = s.argumentOf(d)
	case d.from != wholeTable:
		d.index, err = s.valueOf(d)
	}
	if err == nil && d.from != wholeTable {
		d.keyType, err = s.keyTypeOf(d)
	}
	if err != nil {
		return d, option.Refuse("the dependency on "+cmp.Or(d.table, `""`), "invalid", err.Error())
	}
	return d, nil
}

func (s *signature) argumentOf(d Dependency) (index int, err error) {
	var candidates []int
	for i, argument := range s.arguments {
		isHandle := s.argumentKeys[i] != nil && !isKeyType(argument)
		hasType := d.input == argument || d.input == nil && !isHandle
		selected := !d.hasArg || d.argument == i+1
		if hasType && selected {
			candidates = append(candidates, i)
		}
	}
	switch {
	case len(candidates) == 0 && d.input != nil && !slices.Contains(s.arguments, d.input):
		return 0, fmt.Errorf("its function takes %v, but must take one of the arguments %v; for a slice, it can return a slice of keys", d.input, s.arguments)
	case len(candidates) == 0:
		return 0, fmt.Errorf("it matches none of the arguments %v, whose positions start at 1", s.arguments)
	case len(candidates) == 1:
		return candidates[0], nil
	}
	return 0, fmt.Errorf("it could mean several of the arguments %v; choose one, as in Arg(1) for the first, or use Field for a part of a struct", s.arguments)
}

// valueOf returns the index of the returned value that a Result or Each applies to.
func (s *signature) valueOf(d Dependency) (index int, err error) {
	matches := func(value reflect.Type) bool {
		if d.from == fromResult {
			return value == d.input
		}
		return isList(value) && value.Elem() == d.input
	}
	index = slices.IndexFunc(s.values, matches)
	switch {
	case index >= 0 && slices.ContainsFunc(s.values[index+1:], matches):
		return 0, fmt.Errorf("it could mean several of the results %v; declare the table with Key, Field or Table", s.values)
	case index >= 0:
		return index, nil
	case d.from == fromResult:
		return 0, fmt.Errorf("its function takes %v, but the results are %v; for the elements of a list, use Each", d.input, s.values)
	case slices.ContainsFunc(s.values, isList):
		return 0, fmt.Errorf("its function takes %v, which is not an element of the results %v", d.input, s.values)
	}
	return 0, fmt.Errorf("Each needs a slice or a map, but the results are %v; use Result, whose function may return a slice of keys", s.values)
}

func (s *signature) keyTypeOf(d Dependency) (reflect.Type, error) {
	t := d.keyType
	if t == nil {
		t = s.arguments[d.index]
	}
	if !isKeyType(t) {
		return nil, fmt.Errorf("its key has the type %v, but must be an integer, a string or a UUID; for a part of a struct use Field, and otherwise Table", t)
	}
	return t, nil
}

func isList(t reflect.Type) bool {
	return t.Kind() == reflect.Map || t.Kind() == reflect.Slice && !isBytes(t)
}

func isBytes(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8
}

// bindAll checks the dependencies of the function.
func (s *signature) bindAll(declared []Dependency) (bound []Dependency, err error) {
	for _, d := range declared {
		d, problem := s.bind(d)
		err = errlist.Join(err, problem)
		bound = append(bound, d)
	}
	switch {
	case err != nil:
		return nil, err
	case len(bound) == 0:
		return nil, option.Refuse("the function", "without a dependency", "declare each table that it reads with Key, Field, Result, Each or Table")
	case s.returnsList(bound) && !slices.ContainsFunc(bound, Dependency.coversInserts):
		return nil, option.Refuse("the result", s.result, "a list also needs a Key, Field or Table, or it would miss the rows that are added to it")
	}
	return bound, nil
}

// returnsList reports whether a function returns a list, other than the children of a row that it returns too.
func (s *signature) returnsList(bound []Dependency) bool {
	declaresParent := func(d Dependency) bool { return d.from == fromResult && !isList(s.values[d.index]) }
	return isList(s.values[0]) || slices.ContainsFunc(s.values, isList) && !slices.ContainsFunc(bound, declaresParent)
}

// describe returns a bound dependency for a message.
func (d Dependency) describe() string {
	text := d.table
	switch d.from {
	case fromArgument:
		text += fmt.Sprintf(" by %s = argument %d", d.column, d.index+1)
	case fromResult, fromElements:
		text += fmt.Sprintf(" by %s from its result", d.column)
	}
	if len(d.columns) > 0 {
		text += fmt.Sprintf(" with the columns %v", d.columns)
	}
	return text
}

// coversInserts reports whether the rows of a dependency are known without the result.
func (d Dependency) coversInserts() bool { return d.from == fromArgument || d.from == wholeTable }
