package tables

import (
	"encoding/json"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"weak"

	"github.com/go-nearside/nearside/cache/internal/byvalue"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/feedhook"
)

// call is the cache key of a wrapped function. The cache compares keys with ==, so equal calls share one *arguments.
type call struct {
	*arguments
	origin feedhook.Origin // only with Shared, because another database may have the same function
}

// arguments is what the cache keeps of a call. It is immutable, and shares no memory with a caller.
type arguments struct {
	callText
	values     []reflect.Value // each argument, or its CacheKey
	selections []selection     // one for each dependency
}

// callText identifies a call.
type callText struct {
	ofArguments string
	ofContext   string // empty without a CacheKey for the context
}

func (c call) append(dst []byte) []byte {
	dst = append(dst, c.origin...)
	if c.arguments == nil { // they are too long, so the call is not cached
		return dst
	}
	separator := byte('0')
	if slices.ContainsFunc(c.selections, func(s selection) bool { return s.keys.null }) {
		separator = '1' // v0.7.0 must not read this result, because it would miss its invalidation
	}
	dst = append(dst, separator)
	dst = byvalue.AppendStored(dst, c.ofArguments)
	return byvalue.AppendStored(dst, c.ofContext)
}

// String is for the messages of cachetest.Verify. Logs and Redis have only a digest, because an argument may be a token.
func (c call) String() string {
	if c.arguments == nil {
		return "()"
	}
	var texts []string
	for _, v := range c.values {
		texts = append(texts, display(v))
	}
	return "(" + strings.Join(texts, ", ") + ")"
}

// display uses JSON where package fmt would print addresses, and omits what is not set.
func display(v reflect.Value) string {
	if byvalue.Plain(v.Type()) {
		return fmt.Sprintf("%+v", v)
	}
	v = byvalue.Copy(v) // its methods may modify it
	var set []string
	if filter := reflect.Indirect(v); filter.Kind() == reflect.Struct {
		for field, value := range filter.Fields() {
			if field.IsExported() && !value.IsZero() {
				set = append(set, field.Name+":"+display(value))
			}
		}
	}
	if len(set) > 0 {
		return "{" + strings.Join(set, " ") + "}"
	}
	text, _ := json.Marshal(v.Interface()) // an argument that it refuses is not shown
	return string(text)
}

func copyAll(values []reflect.Value) (copied []reflect.Value) {
	for _, v := range values {
		copied = append(copied, byvalue.Copy(v))
	}
	return copied
}

// size estimates the bytes that the arguments retain.
func (a *arguments) size() int64 {
	size := int64(len(a.ofArguments)+len(a.ofContext)) + local.RetainedByAll(reflect.ValueOf(a.selections), nil)
	for _, v := range a.values {
		size += local.RetainedByAll(v.Addr(), nil)
	}
	return size
}

// knownArguments has the arguments of a function that an entry, a load or a caller still refers to.
type knownArguments struct {
	byText sync.Map // callText to weak.Pointer[arguments]
}

func (k *knownArguments) find(text callText) *arguments {
	known, _ := k.byText.Load(text)
	pointer, _ := known.(weak.Pointer[arguments])
	return pointer.Value()
}

// add returns a, unless another goroutine has added equal arguments first.
func (k *knownArguments) add(a *arguments) *arguments {
	pointer := weak.Make(a)
	for {
		known, taken := k.byText.LoadOrStore(a.callText, pointer)
		if !taken {
			runtime.AddCleanup(a, func(text callText) { k.byText.CompareAndDelete(text, pointer) }, a.callText)
			return a
		}
		if first := known.(weak.Pointer[arguments]).Value(); first != nil {
			return first
		}
		k.byText.CompareAndDelete(a.callText, known) // its cleanup has yet to run
	}
}
