package codec

import "reflect"

// Diff returns the paths, such as ".Rows[].Name", at which two decoded values of one type differ. The paths contain no
// data, not even map keys. Nil and empty collections are equal, and times need the same instant and offset.
// Parts beyond maxDiffDepth are not compared. It panics if an Equal or Cmp method does.
func Diff(a, b reflect.Value) []string {
	d := differ{visited: map[visit]bool{}}
	d.diff(a, b, nil)
	return d.found.lost
}

type differ struct {
	found   comparison
	visited map[visit]bool // a decoder can create cycles, such as pointers to parents
	depth   int            // of the map keys that are being compared
}

// maxDiffDepth is the length of the longest path, far below that at which the stack would overflow.
const maxDiffDepth = 50_000

// maxKeyDepth ends the comparison of a key that points to its own map.
const maxKeyDepth = 2

type visit struct {
	a, b   uintptr
	length int
	of     reflect.Type
}

// enter reports whether two pointers, maps or slices have yet to be compared.
func (d *differ) enter(a, b reflect.Value, length int) bool {
	v := visit{a.Pointer(), b.Pointer(), length, a.Type()}
	seen := d.visited[v]
	d.visited[v] = true
	return !seen && v.a != v.b
}

func (d *differ) diff(a, b reflect.Value, path []string) {
	if len(path) > maxDiffDepth {
		return
	}
	same := true
	switch a.Kind() {
	case reflect.Func, reflect.Chan, reflect.UnsafePointer:
	case reflect.Struct:
		d.diffStruct(a, b, path)
	case reflect.Pointer, reflect.Interface:
		same = d.diffElem(a, b, path)
	case reflect.Slice, reflect.Array:
		same = d.diffList(a, b, path)
	case reflect.Map:
		same = a.Len() == b.Len()
		if same && d.enter(a, b, 0) {
			for entry := a.MapRange(); same && entry.Next(); {
				if other := d.lookUp(b, entry.Key()); other.IsValid() {
					d.diff(entry.Value(), other, append(path, "[]"))
				} else {
					same = false
				}
			}
		}
	default:
		same = a.Equal(b) || !a.Equal(a) && !b.Equal(b) // NaN equals nothing
	}
	if !same {
		d.found.report(path)
	}
}

// diffElem compares what two pointers or interfaces refer to. It reports false if they differ themselves.
func (d *differ) diffElem(a, b reflect.Value, path []string) (same bool) {
	if a.IsNil() || b.IsNil() {
		return a.IsNil() == b.IsNil()
	}
	if a.Elem().Type() != b.Elem().Type() {
		return false
	}
	if a.Kind() == reflect.Interface || d.enter(a, b, 0) {
		d.diff(a.Elem(), b.Elem(), path)
	}
	return true
}

// diffList is diffElem for two slices or arrays.
func (d *differ) diffList(a, b reflect.Value, path []string) (same bool) {
	if a.Type().Elem().Kind() == reflect.Uint8 {
		return equalBytes(a, b)
	}
	if a.Len() != b.Len() {
		return false
	}
	if a.Kind() == reflect.Array || d.enter(a, b, a.Len()) {
		for i := range a.Len() {
			d.diff(a.Index(i), b.Index(i), append(path, "[]"))
		}
	}
	return true
}

// lookUp is MapIndex for keys that can be equal without being identical, as pointers, NaNs and times with a zone are.
func (d *differ) lookUp(m, key reflect.Value) reflect.Value {
	found := m.MapIndex(key)
	if !found.IsValid() && d.depth < maxKeyDepth {
		for other, value := range m.Seq2() {
			keys := differ{visited: map[visit]bool{}, depth: d.depth + 1}
			keys.diff(key, other, nil)
			if keys.found.reports == 0 {
				return value
			}
		}
	}
	return found
}

// diffStruct reports a type like time.Time without its internal fields. A type's own notion of equality replaces only
// the comparison of its unexported fields, because it may be one of identity or order.
func (d *differ) diffStruct(a, b reflect.Value, path []string) {
	s := describe(a.Type())
	if s.isTime && changesOffset(a, b) {
		d.found.report(path)
		return
	}
	reports := d.found.reports
	asked := s.equal != nil && a.CanInterface()
	fields := d
	if s.opaque {
		fields = &differ{visited: d.visited, depth: d.depth}
	}
	for _, f := range s.fields {
		if f.exported || !asked {
			fields.diff(a.Field(f.Index), b.Field(f.Index), append(path, f.Path))
		}
	}

	differsByMethod := asked && d.found.reports == reports && !s.equal(a, b)
	differsInside := s.opaque && fields.found.reports > 0
	if differsByMethod || differsInside {
		d.found.report(path)
	}
}
