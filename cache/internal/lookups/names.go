package lookups

import (
	"reflect"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
)

// Allowed holds the keys that a client has declared. The zero value is ready to use.
type Allowed struct {
	keys  sync.Map // those that were passed themselves
	names sync.Map // string to *keyName
}

// keyName is the name of a key, by which a program declares one that is not exported.
type keyName struct {
	text      string
	allowed   atomic.Bool
	first     atomic.Pointer[any] // the first key that has had it
	ambiguous atomic.Bool         // another has it too, so it declares neither
}

// Add declares a key, or with a string the key of that name.
func (a *Allowed) Add(key any) {
	if text, isName := key.(string); isName {
		a.named(text).allowed.Store(true)
	}
	if isComparable(key) {
		a.keys.Store(key, true)
	}
}

func (a *Allowed) named(text string) *keyName {
	name, _ := a.names.LoadOrStore(text, &keyName{text: text})
	return name.(*keyName)
}

// nameFor returns the name of a comparable key.
func (a *Allowed) nameFor(key any) *keyName {
	name := a.named(nameOf(key))
	name.first.CompareAndSwap(nil, &key)
	if *name.first.Load() != key {
		name.ambiguous.Store(true)
	}
	return name
}

func (a *Allowed) has(k *knownKey) bool {
	if k.name.allowed.Load() && !k.name.ambiguous.Load() {
		return true
	}
	_, itself := a.keys.Load(k.key)
	return itself
}

// isComparable reports whether a key is equal to itself, which one with a slice or NaN is not.
func isComparable(key any) bool {
	v := reflect.ValueOf(key)
	return v.Comparable() && v.Equal(v)
}

// nameOf returns a name that a key has in every process, such as example.com/auth.contextKey(2). A string is its own name.
func nameOf(key any) string {
	switch key := key.(type) {
	case string:
		return key
	case reflect.Type:
		return "type " + nameOfType(key)
	}
	v := reflect.ValueOf(key)
	if v.Kind() == reflect.Pointer && !v.IsNil() {
		v = v.Elem()
		if mayBeHandle := v.Kind() == reflect.Struct && v.NumField() > 1; mayBeHandle { // its fields can change, or have secrets
			return nameOfType(v.Type())
		}
	}
	if parts := plainParts(v); len(parts) > 0 {
		return nameOfType(v.Type()) + "(" + strings.Join(parts, ", ") + ")"
	}
	return nameOfType(v.Type())
}

func nameOfType(t reflect.Type) string {
	if t.PkgPath() == "" {
		return t.String()
	}
	return t.PkgPath() + "." + t.Name()
}

// plainParts returns the strings, integers and booleans in a value, without calling its methods.
func plainParts(v reflect.Value) (parts []string) {
	switch {
	case v.Kind() == reflect.String:
		return []string{v.String()}
	case v.Kind() == reflect.Bool:
		return []string{strconv.FormatBool(v.Bool())}
	case v.CanInt():
		return []string{strconv.FormatInt(v.Int(), 10)}
	case v.CanUint():
		return []string{strconv.FormatUint(v.Uint(), 10)}
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			parts = append(parts, plainParts(field)...)
		}
	}
	return parts
}
