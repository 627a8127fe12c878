// Package deepcopy copies values with go-clone, but only those that it copies faithfully. That library overflows the stack
// on a cycle unless it is told to expect one, replaces channels and locks, and copies the pointers whose identity matters.
package deepcopy

import (
	"cmp"
	"fmt"
	"reflect"
	"sync"
	"time"
	"unsafe"

	clone "github.com/huandu/go-clone"
)

// Copier copies values. It is safe for concurrent use.
type Copier struct {
	allocator  *clone.Allocator
	cloner     clone.Cloner
	funcs      []Func
	funcByType sync.Map // reflect.Type to the result of funcFor
	checked    sync.Map // reflect.Type to the result of Check
}

// NewCopier returns a Copier that passes some types to functions.
func NewCopier(funcs ...Func) *Copier {
	allocator := clone.NewAllocator(nil, &clone.AllocatorMethods{MakeSlice: makeSlice})
	return &Copier{allocator: allocator, cloner: clone.MakeCloner(allocator), funcs: funcs}
}

// makeSlice drops the spare capacity, which is most of the array if many slices are parts of one. For scalar elements,
// go-clone addresses all of it.
func makeSlice(_ unsafe.Pointer, t reflect.Type, length, capacity int) reflect.Value {
	if !clone.IsScalar(t.Elem().Kind()) {
		capacity = length
	}
	return reflect.MakeSlice(t, length, capacity)
}

// maxSpareBytes limits the capacity that each copy allocates needlessly, beyond as much as it uses.
const maxSpareBytes = 1 << 20

// MaxDepth is the longest chain of pointers, slices, maps and interfaces that is copied. Copying and comparing are recursive,
// and a stack overflow ends the process.
const MaxDepth = 10_000

var errTooDeep = fmt.Errorf("it has a chain of more than %d pointers, slices, maps or interfaces", MaxDepth)

// Source is a private value that is safe to copy, also concurrently. The zero Source holds nil.
type Source struct {
	Value any      // must not be modified
	Tags  []string `nearside:"transient"` // for the cache that holds it

	aliased bool                    `nearside:"transient"` // some memory is reachable twice, possibly in a cycle
	custom  bool                    `nearside:"transient"` // some part has a Func
	handles map[unsafe.Pointer]bool `nearside:"transient"` // see Skips
}

// New copies v. It fails if v holds a type that does not pass Check, or exceeds MaxDepth.
func (c *Copier) New(v any) (Source, error) {
	copied, err := c.Adopt(v)
	copied.Value = c.Copy(copied)
	if copied.custom {
		copied.handles, err = findHandles(copied.Value, c.Copy(copied))
	}
	return copied, err
}

// Adopt is New for a value that nothing else refers to, and does not copy it.
func (c *Copier) Adopt(v any) (Source, error) {
	w := walker{copier: c, seen: map[reference]bool{}}
	if err := w.walkDynamic(reflect.ValueOf(v)); err != nil {
		return Source{}, err
	}
	if w.spare > maxSpareBytes+w.used {
		return Source{}, fmt.Errorf("its slices have %d bytes of spare capacity, which slices.Clip would remove", w.spare)
	}
	return Source{Value: v, aliased: w.aliased, custom: w.custom}, nil
}

// Copy returns a copy that the caller owns. s must be from this Copier.
func (c *Copier) Copy(s Source) (copied any) {
	if s.aliased {
		copied = c.cloner.CloneSlowly(s.Value)
	} else {
		copied = c.cloner.Clone(s.Value)
	}
	if !s.custom {
		return copied
	}
	r := replacer{copier: c}
	if s.aliased {
		r.done = map[reference]reflect.Value{}
	}
	return r.replaced(reflect.ValueOf(copied)).Interface()
}

// Check returns an error that names a part of t that cannot be copied. The contents of interfaces are left to New.
func (c *Copier) Check(t reflect.Type) error {
	known, ok := c.checked.Load(t)
	if !ok {
		known = c.check(t, "", map[reflect.Type]bool{})
		c.checked.Store(t, known)
	}
	err, _ := known.(error)
	return err
}

func (c *Copier) check(t reflect.Type, path string, seen map[reflect.Type]bool) error {
	if seen[t] {
		return nil
	}
	seen[t] = true
	if Immutable(t) || c.funcFor(t) != nil {
		if t.Kind() == reflect.Pointer {
			c.allocator.MarkAsOpaquePointer(t)
		} else {
			c.allocator.MarkAsScalar(t)
		}
		return nil
	}
	if what := Obstacle(t); what != "" {
		return fmt.Errorf("%s is %s (%v)", cmp.Or(path, "the value"), what, t)
	}

	switch t.Kind() {
	case reflect.Pointer:
		return c.check(t.Elem(), path, seen)
	case reflect.Slice, reflect.Array:
		return c.check(t.Elem(), path+"[]", seen)
	case reflect.Map:
		return cmp.Or(c.check(t.Key(), path+"[]", seen), c.check(t.Elem(), path+"[]", seen))
	case reflect.Struct:
		for f := range t.Fields() {
			if f.Tag.Get("clone") != "" {
				return fmt.Errorf("%s.%s has a clone tag, which would drop or share it", path, f.Name)
			}
			if err := c.check(f.Type, path+"."+f.Name, seen); err != nil {
				return err
			}
		}
	}
	return nil
}

// Immutable reports whether copies must share the memory that a type points to. netip.Addr contains a unique.Handle.
func Immutable(t reflect.Type) bool {
	return t == reflect.TypeFor[time.Time]() || t == reflect.TypeFor[*time.Location]() || t.PkgPath() == "unique"
}

// Obstacle describes a type whose copy would not behave like the original, or returns "".
func Obstacle(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.Func:
		return "a function"
	case kind == reflect.Chan:
		return "a channel"
	case kind == reflect.UnsafePointer:
		return "an unsafe pointer"
	case synchronizes(t):
		return "for synchronization"
	case (kind == reflect.Interface || kind == reflect.Pointer) && t.Implements(reflect.TypeFor[error]()):
		return "an error, whose copy errors.Is would not recognize"
	}
	return ""
}

func synchronizes(t reflect.Type) bool { return t.PkgPath() == "sync" || t.PkgPath() == "sync/atomic" }

// walker checks the dynamic types in a value, and looks for memory that is reachable twice.
type walker struct {
	copier  *Copier
	seen    map[reference]bool
	aliased bool
	custom  bool
	depth   int

	used, spare int // bytes in the slices of scalars
}

type reference struct {
	to     unsafe.Pointer
	of     reflect.Type
	length int
}

// referenceTo identifies a pointer, slice or map.
func referenceTo(v reflect.Value) reference {
	r := reference{to: v.UnsafePointer(), of: v.Type()}
	if v.Kind() == reflect.Slice {
		r.length = v.Len()
	}
	return r
}

func (w *walker) walkDynamic(v reflect.Value) error {
	if !v.IsValid() {
		return nil
	}
	if err := w.copier.Check(v.Type()); err != nil {
		return fmt.Errorf("in %v, %w", v.Type(), err)
	}
	return w.walk(v)
}

func (w *walker) walk(v reflect.Value) (err error) {
	if !mayRefer(v.Type()) {
		return nil
	}
	if w.copier.funcFor(v.Type()) != nil {
		w.custom = true
		if v.Kind() == reflect.Pointer {
			w.enter(v)
		}
		return nil
	}
	inline := v.Kind() == reflect.Struct || v.Kind() == reflect.Array
	if !inline && !v.IsNil() {
		w.depth++
		defer func() { w.depth-- }()
	}
	if w.depth > MaxDepth {
		return errTooDeep
	}

	switch v.Kind() {
	case reflect.Interface:
		return w.walkDynamic(v.Elem())
	case reflect.Pointer:
		if w.enter(v) {
			return w.walk(v.Elem())
		}
	case reflect.Struct:
		for i := 0; i < v.NumField() && err == nil; i++ {
			err = w.walk(v.Field(i))
		}
	case reflect.Slice, reflect.Array:
		if v.Kind() == reflect.Slice {
			w.countCapacity(v)
		}
		visits := mayRefer(v.Type().Elem()) && (v.Kind() == reflect.Array || w.enter(v))
		for i := 0; visits && i < v.Len() && err == nil; i++ {
			err = w.walk(v.Index(i))
		}
	case reflect.Map:
		visits := w.enter(v)
		for entry := v.MapRange(); visits && err == nil && entry.Next(); {
			err = cmp.Or(w.walk(entry.Key()), w.walk(entry.Value()))
		}
	}
	return err
}

func (w *walker) countCapacity(list reflect.Value) {
	if element := list.Type().Elem(); clone.IsScalar(element.Kind()) {
		w.used += list.Len() * int(element.Size())
		w.spare += (list.Cap() - list.Len()) * int(element.Size())
	}
}

func mayRefer(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Interface, reflect.Pointer, reflect.Struct, reflect.Slice, reflect.Array, reflect.Map:
		return !Immutable(t)
	}
	return false
}

// enter reports whether a pointer, slice or map leads to memory that has yet to be visited.
func (w *walker) enter(v reflect.Value) bool {
	if v.IsNil() {
		return false
	}
	r := referenceTo(v)
	again := w.seen[r]
	w.seen[r] = true
	empty := v.Kind() == reflect.Slice && r.length == 0 // all of them may have one address
	if again && !empty {
		w.aliased = true
	}
	return !again
}
