package byvalue

import (
	"crypto/sha256"
	"fmt"
	"io"
	"reflect"
	"sync"
)

// Describe writes the structure of a type. It omits the internals of time.Time, which may change with Go.
func Describe(w io.Writer, t reflect.Type) { describe(w, t, map[reflect.Type]bool{}) }

func describe(w io.Writer, t reflect.Type, seen map[reflect.Type]bool) {
	fmt.Fprintln(w, t, t.Kind())
	if seen[t] || t == timeType {
		return
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		describe(w, t.Elem(), seen)
	case reflect.Struct:
		for f := range t.Fields() {
			fmt.Fprintln(w, f.Name, f.Tag)
			describe(w, f.Type, seen)
		}
	}
}

// dynamicType is the result of nameOf.
type dynamicType struct {
	name string
	err  error
}

var (
	dynamicTypes sync.Map // reflect.Type to dynamicType
	typesByName  sync.Map // the name of a dynamicType to the first type that had it
)

// nameOf returns a name for the type in an interface. It is the same in other processes, and no other type in this one has it.
func nameOf(t reflect.Type) (string, error) {
	known, ok := dynamicTypes.Load(t)
	if !ok {
		known = newDynamicType(t)
		dynamicTypes.Store(t, known)
	}
	return known.(dynamicType).name, known.(dynamicType).err
}

func newDynamicType(t reflect.Type) dynamicType {
	if err := Check(t); err != nil {
		return dynamicType{err: fmt.Errorf("an interface holds a %v, and %w", t, err)}
	}
	hash := sha256.New()
	fmt.Fprintln(hash, packageOf(t))
	Describe(hash, t)
	name := fmt.Sprintf("<%.6x>", hash.Sum(nil))
	if first, _ := typesByName.LoadOrStore(name, t); first != t {
		return dynamicType{err: fmt.Errorf("interfaces hold two types with the name %v", t)}
	}
	return dynamicType{name: name}
}

// packageOf returns the path of the package that defines a type, or the type of its elements.
func packageOf(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		if t.Name() == "" {
			return packageOf(t.Elem())
		}
	}
	return t.PkgPath()
}
