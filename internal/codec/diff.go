package codec

import (
	"reflect"
	"strings"
)

// Diff returns the paths, such as ".Rows[].Name", at which two decoded values of one type differ. The paths contain no
// data, not even map keys. Nil and empty collections are equal, and times need the same instant and offset.
// Parts beyond maxDiffDepth are not compared. It panics if an Equal or Cmp method does.
func Diff(a, b reflect.Value) []string { return DiffExcept(a, b, nil, nil) }

// DiffExcept is like Diff, but skips the fields and the string keys of maps whose names skips accepts, and the parts of
// either value that skipsPart accepts. Both may be nil.
func DiffExcept(a, b reflect.Value, skips func(name string) bool, skipsPart func(reflect.Value) bool) []string {
	d := differ{visited: map[visit]bool{}, skips: skips, skipsPart: skipsPart}
	d.diff(a, b, nil)
	return d.found.lost
}

type differ struct {
	found     comparison
	skips     func(name string) bool   // or nil
	skipsPart func(reflect.Value) bool // or nil
	visited   map[visit]bool           // a decoder can create cycles, such as pointers to parents
	depth     int                      // of the map keys that are being compared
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
	skipped := d.skipsPart != nil && (d.skipsPart(a) || d.skipsPart(b))
	if skipped || len(path) > maxDiffDepth {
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
		same = d.diffMap(a, b, path)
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

// diffMap is diffElem for two maps.
func (d *differ) diffMap(a, b reflect.Value, path []string) (same bool) {
	first := d.enter(a, b, 0)
	if !first {
		return true
	}
	if d.countKeys(a) != d.countKeys(b) {
		return false
	}
	for key, value := range a.Seq2() {
		if d.skipsKey(key) {
			continue
		}
		other := d.lookUp(b, key)
		if !other.IsValid() {
			return false
		}
		d.diff(value, other, append(path, "[]"))
	}
	return true
}

func (d *differ) skipsKey(key reflect.Value) bool {
	return d.skips != nil && key.Kind() == reflect.String && d.skips(key.String())
}

// countKeys returns the number of a map's keys that are compared.
func (d *differ) countKeys(m reflect.Value) (n int) {
	if d.skips == nil {
		return m.Len()
	}
	for key := range m.Seq() {
		if !d.skipsKey(key) {
			n++
		}
	}
	return n
}

// lookUp is MapIndex for keys that can be equal without being identical, as pointers, NaNs and times with a zone are.
func (d *differ) lookUp(m, key reflect.Value) reflect.Value {
	found := m.MapIndex(key)
	if !found.IsValid() && d.depth < maxKeyDepth {
		for other, value := range m.Seq2() {
			keys := differ{visited: map[visit]bool{}, depth: d.depth + 1, skipsPart: d.skipsPart}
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
		fields = &differ{visited: d.visited, depth: d.depth, skips: d.skips, skipsPart: d.skipsPart}
	}
	for _, f := range s.fields {
		skipped := d.skips != nil && d.skips(strings.TrimPrefix(f.path, "."))
		if !skipped && (f.exported || !asked) {
			fields.diff(a.Field(f.index), b.Field(f.index), append(path, f.path))
		}
	}

	differsByMethod := asked && d.found.reports == reports && !s.equal(a, b)
	differsInside := s.opaque && fields.found.reports > 0
	if differsByMethod || differsInside {
		d.found.report(path)
	}
}
