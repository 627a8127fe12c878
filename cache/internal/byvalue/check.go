// Package byvalue treats the arguments of a wrapped function as values: it encodes and copies what their pointers, slices,
// maps and interfaces refer to, and ignores the addresses.
package byvalue

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/go-nearside/nearside/internal/deepcopy"
)

var (
	contextType  = reflect.TypeFor[context.Context]()
	timeType     = reflect.TypeFor[time.Time]()
	locationType = reflect.TypeFor[*time.Location]()
)

// isTime also accepts the types that are defined as time.Time.
func isTime(t reflect.Type) bool {
	return t == timeType || t.Kind() == reflect.Struct && t.ConvertibleTo(timeType)
}

// Plain reports whether a type consists only of integers, floats, booleans, strings, exported times, structs and arrays.
func Plain(t reflect.Type) bool { return plain(t, true) }

func plain(t reflect.Type, exported bool) bool {
	zero := reflect.Zero(t)
	switch kind := t.Kind(); {
	case t == timeType:
		return exported
	case zero.CanInt(), zero.CanUint(), zero.CanFloat(), kind == reflect.Bool, kind == reflect.String:
		return true
	case kind == reflect.Array:
		return plain(t.Elem(), exported)
	case kind != reflect.Struct:
		return false
	}
	for f := range t.Fields() {
		if !plain(f.Type, exported && f.IsExported()) {
			return false
		}
	}
	return true
}

// Check returns an error that names a part of t that has no value to compare. The contents of interfaces are left to Append.
func Check(t reflect.Type) error {
	if Plain(t) {
		return nil
	}
	return check(t, "", map[reflect.Type]bool{})
}

func check(t reflect.Type, path string, seen map[reflect.Type]bool) error {
	if seen[t] || isTime(t) || t == locationType {
		return nil
	}
	seen[t] = true
	what := deepcopy.Obstacle(t)
	if t.Implements(contextType) {
		what = "a context, whose copy would lose its values"
	}
	if what != "" {
		return fmt.Errorf("%s is %s (%v)", cmp.Or(path, "it"), what, t)
	}

	switch t.Kind() {
	case reflect.Pointer:
		return check(t.Elem(), path, seen)
	case reflect.Slice, reflect.Array:
		return check(t.Elem(), path+"[]", seen)
	case reflect.Map:
		return cmp.Or(check(t.Key(), path+"[]", seen), check(t.Elem(), path+"[]", seen))
	case reflect.Struct:
		for _, i := range dataFields(t) {
			f := t.Field(i)
			if err := check(f.Type, path+"."+f.Name, seen); err != nil {
				return err
			}
		}
	}
	return nil
}
