package tables

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/deepcopy"
	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/option"
)

// signature describes a function that can be wrapped.
type signature struct {
	hasContext bool
	arguments  []reflect.Type // without the context
	hasTime    [maxArguments]bool
	result     reflect.Type
}

const maxArguments = 3

func signatureOf(fn reflect.Value) (s signature, err error) {
	if fn.Kind() != reflect.Func || fn.IsNil() {
		return s, option.Refuse("the function", "nil or not a function", "pass the original function, such as store.userByID")
	}
	t := fn.Type()
	s.arguments = slices.Collect(t.Ins())
	s.hasContext = t.NumIn() > 0 && t.In(0) == reflect.TypeFor[context.Context]()
	if s.hasContext {
		s.arguments = s.arguments[1:]
	}
	if t.NumOut() != 2 || t.Out(1) != reflect.TypeFor[error]() {
		return s, option.Refuse("the function", t, "must return a value and an error, so that a failed query is not cached")
	}
	if len(s.arguments) > maxArguments || t.IsVariadic() {
		return s, option.Refuse("the function", t, "must have at most three arguments after the context, and must not be variadic; put more into a struct")
	}
	for i, argument := range s.arguments {
		if part := notByValue(argument); part != nil {
			return s, option.Refuse(fmt.Sprint("argument ", i+1), argument, fmt.Sprintf("%v cannot be part of a cache key; "+
				"use numbers, strings, booleans, times, and structs or arrays of those", part))
		}
		s.hasTime[i] = hasTime(argument)
	}
	s.result = t.Out(0)
	if err := deepcopy.Check(s.result); err != nil {
		return s, option.Refuse("the result", s.result, fmt.Sprintf("cannot be copied for each caller, because %v; return plain data, or use cache.New", err))
	}
	return s, nil
}

// bind checks a dependency against the function. In the result, argument is an index, and keyType is set unless it is for a whole table.
func (s signature) bind(d Dependency) (_ Dependency, err error) {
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
		d.argument, err = s.argumentOf(d)
	case d.from == fromResult && d.input != s.result:
		err = fmt.Errorf("its function takes %v, but the result is %v; for the elements of a list, use Each", d.input, s.result)
	case d.from == fromElements && !isList(s.result):
		err = fmt.Errorf("Each needs a slice or a map, but the result is %v; use Result, whose function may return a slice of keys", s.result)
	case d.from == fromElements && d.input != s.result.Elem():
		err = fmt.Errorf("its function takes %v, but the elements are %v", d.input, s.result.Elem())
	}
	if err == nil && d.from != wholeTable {
		d.keyType, err = s.keyTypeOf(d)
	}
	if err != nil {
		return d, option.Refuse("the dependency on "+cmp.Or(d.table, `""`), "invalid", err.Error())
	}
	return d, nil
}

func (s signature) argumentOf(d Dependency) (index int, err error) {
	var candidates []int
	for i, argument := range s.arguments {
		hasType := d.input == nil || d.input == argument
		selected := !d.hasArg || d.argument == i+1
		if hasType && selected {
			candidates = append(candidates, i)
		}
	}
	switch len(candidates) {
	case 0:
		return 0, fmt.Errorf("it matches none of the arguments %v, whose positions start at 1", s.arguments)
	case 1:
		return candidates[0], nil
	}
	return 0, fmt.Errorf("it could mean several of the arguments %v; choose one, as in Arg(1)", s.arguments)
}

func (s signature) keyTypeOf(d Dependency) (reflect.Type, error) {
	t := d.keyType
	if t == nil {
		t = s.arguments[d.argument]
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
func (s signature) bindAll(declared []Dependency) (bound []Dependency, err error) {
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
	case isList(s.result) && !slices.ContainsFunc(bound, Dependency.coversInserts):
		return nil, option.Refuse("the result", s.result, "a list also needs a Key, Field or Table, or it would miss the rows that are added to it")
	}
	return bound, nil
}

// describe returns a bound dependency for a message.
func (d Dependency) describe() string {
	text := d.table
	switch d.from {
	case fromArgument:
		text += fmt.Sprintf(" by %s = argument %d", d.column, d.argument+1)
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
