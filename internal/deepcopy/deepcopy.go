// Package deepcopy copies values, so that the copy shares no mutable memory with the original. It keeps cycles and aliases, and
// fails where a copy would not behave like the original. Each type is planned once; see plan.go.
package deepcopy

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"unsafe"

	"github.com/go-nearside/nearside/internal/codec"
)

// Copier copies values. It is safe for concurrent use.
type Copier struct {
	funcs []Func
	drops bool     // transient fields that JSON omits are zero in a copy
	plans sync.Map // reflect.Type to *plan
}

// NewCopier returns a Copier that passes some types to functions.
func NewCopier(funcs ...Func) *Copier { return &Copier{funcs: funcs} }

var (
	plain    = NewCopier()
	dropping = &Copier{drops: true}
)

// Values copies the values of one type. It is safe for concurrent use.
type Values[V any] struct {
	plan    *plan
	scratch sync.Pool // of *scratch[V]
}

// scratch keeps the destination of a copy from escaping to the heap.
type scratch[V any] struct {
	value V
	copying
}

// For returns the copier for V, or nil if an assignment copies it.
func For[V any]() *Values[V] {
	p := plain.planOf(reflect.TypeFor[V](), nil)
	if p.flat {
		return nil
	}
	return &Values[V]{plan: p}
}

// Copy sets dst to a copy of src. After an error, dst must not be used.
func (c *Values[V]) Copy(dst, src *V) error {
	p := c.plan
	switch {
	case p.blocked != nil: // the value may be locked, and must not be read
		return p.blocked
	case p.onlyLists:
		*dst = *src
		for i := range p.fields {
			p.fields[i].plan.cloneList(unsafe.Add(unsafe.Pointer(dst), p.fields[i].offset))
		}
		return nil
	}

	s, pooled := c.scratch.Get().(*scratch[V])
	if !pooled {
		s = new(scratch[V])
	}
	s.value = *src
	err := s.finish(s.deepen(p, unsafe.Pointer(&s.value)))
	*dst = s.value
	s.value = *new(V)
	c.scratch.Put(s)
	return err
}

// Dropping returns a function that replaces an addressable value of type t with a copy. That lacks the fields which JSON omits
// and which are transient, by their tag or their path.
func Dropping(t reflect.Type, transient []string) func(reflect.Value) error {
	return dropping.planOf(t, transient).replace
}

// Plain is Dropping for a complete copy.
func Plain(t reflect.Type) func(reflect.Value) error { return plain.planOf(t, nil).replace }

func (p *plan) replace(v reflect.Value) error {
	var c copying
	return c.finish(c.deepen(p, v.Addr().UnsafePointer()))
}

// obstacle is a part of a value that cannot be copied.
type obstacle struct {
	path string
	what string
}

func (o *obstacle) Error() string { return cmp.Or(o.path, "the value") + " " + o.what }

// below returns the obstacle as seen from one step further up. o may be nil.
func (o *obstacle) below(step string) *obstacle {
	if o == nil || o == tooDeep {
		return o
	}
	return &obstacle{path: step + o.path, what: o.what}
}

var tooDeep = &obstacle{what: fmt.Sprintf("has a chain of more than %d pointers, slices, maps or interfaces", codec.MaxDepth)}

// copying is the state of one copy.
type copying struct {
	copies  map[original]unsafe.Pointer
	objects []extent // that pointers have led to, unless they are flat
	depth   int
}

// extent is the memory of an object.
type extent struct{ start, end uintptr }

// interior is the obstacle of a list.List or a strings.Builder, whose copies would have two objects where the original has one.
var interior = &obstacle{what: "has a pointer to a field of another of its parts"}

// overlaps reports whether one of the objects is a part of another.
func (c *copying) overlaps() bool {
	slices.SortFunc(c.objects, func(a, b extent) int { return cmp.Compare(a.start, b.start) })
	for i := 1; i < len(c.objects); i++ {
		if c.objects[i].start < c.objects[i-1].end {
			return true
		}
	}
	return false
}

// original identifies what a pointer, slice or map refers to.
type original struct {
	at     unsafe.Pointer
	plan   *plan
	length int
}

// maxReused limits the map that later copies reuse, because each would have to clear it.
const maxReused = 1024

// finish prepares for the next copy, and returns the result of this one.
func (c *copying) finish(o *obstacle) error {
	if o == nil && c.overlaps() {
		o = interior
	}
	if len(c.copies) > maxReused {
		*c = copying{}
	}
	clear(c.copies)
	c.objects = c.objects[:0]
	if o == nil {
		return nil
	}
	return o
}

func (c *copying) remember(o original, copied unsafe.Pointer) {
	if c.copies == nil {
		c.copies = map[original]unsafe.Pointer{}
	}
	c.copies[o] = copied
}

// deepen turns the shallow copy at an address into a deep one.
func (c *copying) deepen(p *plan, at unsafe.Pointer) *obstacle {
	switch {
	case p.flat:
		return nil
	case p.blocked != nil:
		return p.blocked
	case p.kind == reflect.Struct && p.custom != nil:
		p.valueAt(at).Set(p.custom.checkedCopy(p.valueAt(at)))
		return nil
	case p.maybeConstant && codec.IsConstant(p.valueAt(at)):
		return nil
	case p.kind == reflect.Struct:
		return c.deepenFields(p, at)
	case p.kind == reflect.Array:
		return c.deepenElements(p.elem(), at, p.t.Len())
	case *(*unsafe.Pointer)(at) == nil: // the first word of any other kind
		return nil
	case p.unlessNil != nil:
		return p.unlessNil
	case c.depth == codec.MaxDepth:
		return tooDeep
	}

	c.depth++
	var o *obstacle
	switch p.kind {
	case reflect.Pointer:
		o = c.copyPointer(p, (*unsafe.Pointer)(at))
	case reflect.Slice:
		o = c.copySlice(p, at)
	case reflect.Map:
		o = c.copyMap(p, at)
	default:
		o = c.copyDynamic(p, at)
	}
	c.depth--
	return o
}

func (c *copying) deepenFields(p *plan, at unsafe.Pointer) *obstacle {
	for i := range p.fields {
		f := &p.fields[i]
		field := unsafe.Add(at, f.offset)
		if f.dropped {
			f.plan.valueAt(field).SetZero()
		} else if o := c.deepen(f.plan, field); o != nil {
			return o.below(f.path)
		}
	}
	return nil
}

func (c *copying) deepenElements(elem *plan, first unsafe.Pointer, n int) *obstacle {
	size := elem.t.Size()
	for i := range uintptr(n) {
		if o := c.deepen(elem, unsafe.Add(first, i*size)); o != nil {
			return o.below("[]")
		}
	}
	return nil
}

func (c *copying) copyPointer(p *plan, pointer *unsafe.Pointer) *obstacle {
	old := original{at: *pointer, plan: p}
	if known, ok := c.copies[old]; ok {
		*pointer = known
		return nil
	}
	if p.custom != nil {
		*pointer = p.custom.checkedCopy(p.valueAt(unsafe.Pointer(pointer))).UnsafePointer()
		c.remember(old, *pointer)
		return nil
	}
	elem := p.elem()
	if elem.blocked != nil {
		return elem.blocked
	}
	copied := reflect.New(elem.t)
	copied.Elem().Set(elem.valueAt(old.at))
	*pointer = copied.UnsafePointer()
	c.remember(old, *pointer)
	if !elem.flat {
		c.objects = append(c.objects, extent{uintptr(old.at), uintptr(old.at) + elem.t.Size()})
	}
	return c.deepen(elem, *pointer)
}

// sliceHeader is the layout of a slice.
type sliceHeader struct {
	first            unsafe.Pointer
	length, capacity int
}

func (c *copying) copySlice(p *plan, at unsafe.Pointer) *obstacle {
	elem := p.elem()
	header := (*sliceHeader)(at)
	switch {
	case header.length == 0:
		header.capacity = 0 // an append must not reach the original
		return nil
	case p.listOf != reflect.Invalid:
		p.cloneList(at)
		return nil
	case elem.blocked != nil:
		return elem.blocked.below("[]")
	}

	old := original{at: header.first, plan: p, length: header.length}
	first, known := c.copies[old]
	if !known {
		copied := reflect.MakeSlice(p.t, old.length, old.length)
		reflect.Copy(copied, p.valueAt(at))
		first = copied.UnsafePointer()
	}
	*header = sliceHeader{first, old.length, old.length}
	if known || elem.flat {
		return nil
	}
	c.remember(old, first)
	return c.deepenElements(elem, first, old.length)
}

// cloneList copies a slice of strings or bytes. Those are the most common, and reflection would double their cost.
func (p *plan) cloneList(at unsafe.Pointer) {
	if p.listOf == reflect.String {
		clone((*[]string)(at))
	} else {
		clone((*[]byte)(at))
	}
}

func clone[E any](list *[]E) {
	if old := *list; old != nil {
		copied := make([]E, len(old))
		copy(copied, old)
		*list = copied
	}
}

func (c *copying) copyMap(p *plan, at unsafe.Pointer) *obstacle {
	pointer := (*unsafe.Pointer)(at)
	old := original{at: *pointer, plan: p}
	if known, ok := c.copies[old]; ok {
		*pointer = known
		return nil
	}
	from := p.valueAt(at)
	copied := reflect.MakeMapWithSize(p.t, from.Len())
	c.remember(old, copied.UnsafePointer())

	key := reflect.New(p.t.Key())
	value := reflect.New(p.t.Elem())
	for entry := from.MapRange(); entry.Next(); {
		key.Elem().SetIterKey(entry)
		value.Elem().SetIterValue(entry)
		if o := cmp.Or(c.deepen(p.key(), key.UnsafePointer()), c.deepen(p.elem(), value.UnsafePointer())); o != nil {
			return o.below("[]")
		}
		copied.SetMapIndex(key.Elem(), value.Elem())
	}
	*pointer = copied.UnsafePointer()
	return nil
}

// copyDynamic copies the value in an interface.
func (c *copying) copyDynamic(p *plan, at unsafe.Pointer) *obstacle {
	holder := p.valueAt(at)
	dynamic := p.copier.planOf(holder.Elem().Type(), p.transient)
	if dynamic.flat {
		return nil
	}
	copied := reflect.New(dynamic.t)
	copied.Elem().Set(holder.Elem())
	o := c.deepen(dynamic, copied.UnsafePointer())
	holder.Set(copied.Elem())
	return o
}
