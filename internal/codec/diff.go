package codec

import (
	"bytes"
	"cmp"
	"reflect"
	"slices"
	"strings"

	"github.com/go-nearside/nearside/internal/guard"
)

// Two values are equal if reflect.DeepEqual says so, with these exceptions:
//
//   - Transient fields, locks and the bookkeeping of protobuf messages are not compared, and functions and channels only with nil.
//   - A type with its own encoding compares its unexported fields with its Equal or Cmp method. Its exported fields still count,
//     because that method may compare identities or order.
//   - Times need the same instant and the same rules of their location; see sameTime.
//   - Under omitempty, an empty slice or map equals nil.
//   - NaN equals NaN.
//
// A path, such as ".Rows[].Name", contains no data, not even map keys.

// WholeValue stands for the empty path.
const WholeValue = "the whole value"

const (
	// MaxPaths limits the paths of a comparison.
	MaxPaths = 32
	// maxDiffDepth is the length of the longest path, far below that at which the stack would overflow.
	maxDiffDepth = 5 * MaxDepth
	// maxKeyDepth ends the comparison of a key that points to its own map.
	maxKeyDepth = 2
)

// Changes are the paths at which a round trip has changed a value.
type Changes struct {
	All  []string
	Lost []string // those that lose data; see loss.go
}

// Compare compares a value with its decoded copy, except at the transient paths and below. If an IsZero method panics, the whole
// value counts as lost.
func Compare(before, after reflect.Value, transient []string) Changes {
	d := differ{transient: transient, roundTrip: true}
	guard.Run(func() error {
		d.diff(before, after, position{path: make([]string, 0, 8)})
		return nil
	}, func(panicked error) {
		if panicked != nil {
			d.report(nil, true)
		}
	})
	return d.found
}

// Diff returns the paths at which two values of one type differ. It skips the fields and the string keys of maps whose names skips
// accepts, the parts of either value that skipsPart accepts, and atomic values. Both functions may be nil. It panics if a method does.
func Diff(a, b reflect.Value, skips func(name string) bool, skipsPart func(reflect.Value) bool) []string {
	d := differ{skips: skips, skipsPart: skipsPart}
	d.diff(a, b, position{})
	return d.found.All
}

type differ struct {
	transient []string
	skips     func(name string) bool   // or nil
	skipsPart func(reflect.Value) bool // or nil
	roundTrip bool                     // see Compare

	visited  map[[2]reference]bool // a decoder can create cycles, such as pointers to parents
	keyDepth int                   // of the map keys that are being compared

	found   Changes
	reports int // including repeated and transient paths
}

// position describes where two parts are.
type position struct {
	path       []string
	normalized bool // see isLoss
}

func (p position) below(step string) position {
	p.path = append(p.path, step)
	return p
}

func (d *differ) report(path []string, lost bool) {
	d.reports++
	text := cmp.Or(strings.Join(path, ""), WholeValue)
	if covers(d.transient, text) {
		return
	}
	d.found.All = AddPath(d.found.All, text)
	if lost {
		d.found.Lost = AddPath(d.found.Lost, text)
	}
}

// AddPath appends a path, unless it is there or there are MaxPaths.
func AddPath(paths []string, path string) []string {
	if len(paths) == MaxPaths || slices.Contains(paths, path) {
		return paths
	}
	return append(paths, path)
}

// covers reports whether a path is one of some others, or is below it.
func covers(prefixes []string, path string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool {
		rest, ok := strings.CutPrefix(path, prefix)
		endsAtField := rest == "" || rest[0] == '.' || rest[0] == '['
		return ok && endsAtField
	})
}

// inner returns a differ whose results are kept apart.
func (d *differ) inner() *differ {
	return &differ{skips: d.skips, skipsPart: d.skipsPart, roundTrip: d.roundTrip, visited: d.visits(), keyDepth: d.keyDepth}
}

func (d *differ) visits() map[[2]reference]bool {
	if d.visited == nil {
		d.visited = map[[2]reference]bool{}
	}
	return d.visited
}

// enter reports whether two pointers, maps or slices have yet to be compared.
func (d *differ) enter(a, b reflect.Value) bool {
	if a.UnsafePointer() == b.UnsafePointer() {
		return false
	}
	if isScalar(a.Type().Elem().Kind()) && a.Kind() != reflect.Map { // it cannot be part of a cycle
		return true
	}
	pair := [2]reference{referenceTo(a), referenceTo(b)}
	seen := d.visits()[pair]
	d.visited[pair] = true
	return !seen
}

func (d *differ) diff(a, b reflect.Value, at position) {
	if d.skipsPart != nil && (d.skipsPart(a) || d.skipsPart(b)) {
		return
	}
	var same bool
	switch kind := a.Kind(); {
	case len(at.path) > maxDiffDepth:
		same = !d.roundTrip
	case kind == reflect.Struct:
		d.diffStruct(a, b, at)
		return
	case kind == reflect.Array:
		same = d.diffList(a, b, at)
	case isScalar(kind):
		same = sameScalar(a, b)
	case a.IsNil() || b.IsNil():
		same = a.IsNil() == b.IsNil()
	case kind == reflect.Slice:
		same = d.diffList(a, b, at)
	case kind == reflect.Map:
		same = d.diffMap(a, b, at)
	default:
		same = d.diffElem(a, b, at)
	}
	if same {
		return
	}
	equal := describe(a.Type()).equal // as net.IP has
	if equal == nil || d.differByMethod(equal, a, b, at) {
		d.report(at.path, isLoss(a, b, at.normalized))
	}
}

// differByMethod calls an Equal or Cmp method. In a round trip, its panic is reported as a change, and the comparison continues.
func (d *differ) differByMethod(equal func(a, b reflect.Value) bool, a, b reflect.Value, at position) (differ bool) {
	if !d.roundTrip {
		return !equal(a, b)
	}
	err := Call(func() error {
		differ = !equal(a, b)
		return nil
	})
	if err != nil {
		d.report(at.path, false)
	}
	return differ
}

func sameScalar(a, b reflect.Value) bool {
	switch a.Kind() {
	case reflect.Func, reflect.Chan, reflect.UnsafePointer:
		return a.IsNil() == b.IsNil()
	}
	return a.Equal(b) || !a.Equal(a) && !b.Equal(b) // NaN equals nothing
}

// diffElem compares what two pointers or interfaces refer to. It reports false if they differ themselves.
func (d *differ) diffElem(a, b reflect.Value, at position) (same bool) {
	if a.Elem().Type() != b.Elem().Type() {
		return false
	}
	if a.Kind() == reflect.Interface || d.enter(a, b) {
		d.diff(a.Elem(), b.Elem(), at.below(""))
	}
	return true
}

// diffList is diffElem for two slices or arrays.
func (d *differ) diffList(a, b reflect.Value, at position) (same bool) {
	if isBytes(a.Type()) {
		return bytes.Equal(bytesOf(a), bytesOf(b))
	}
	if a.Len() != b.Len() {
		return false
	}
	if a.Kind() == reflect.Array || d.enter(a, b) {
		for i := range a.Len() {
			d.diff(a.Index(i), b.Index(i), at.below("[]"))
		}
	}
	return true
}

// diffMap is diffElem for two maps.
func (d *differ) diffMap(a, b reflect.Value, at position) (same bool) {
	if !d.enter(a, b) {
		return true
	}
	if d.countKeys(a) != d.countKeys(b) {
		return false
	}
	if needsAddress(a.Type().Elem()) { // its method was not called, so a change is not its own
		at.normalized = false
	}
	for key, value := range a.Seq2() {
		if d.skipsKey(key) {
			continue
		}
		other := d.lookUp(b, key)
		switch {
		case other.IsValid():
			d.diff(value, other, at.below("[]"))
		case d.roundTrip && key.Kind() == reflect.Struct: // such as a time, which the caller's key would no longer find
			d.report(at.path, false)
		default:
			return false
		}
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

// lookUp is MapIndex for keys that can be equal without being identical, as pointers, NaNs and times are. A round trip must keep them identical.
func (d *differ) lookUp(m, key reflect.Value) reflect.Value {
	found := m.MapIndex(key)
	if found.IsValid() || d.roundTrip || d.keyDepth == maxKeyDepth || key.Kind() == reflect.String {
		return found
	}
	for other, value := range m.Seq2() {
		keys := differ{skipsPart: d.skipsPart, keyDepth: d.keyDepth + 1}
		keys.diff(key, other, position{})
		if keys.reports == 0 {
			return value
		}
	}
	return found
}

// diffStruct reports a type like big.Int without its internal fields.
func (d *differ) diffStruct(a, b reflect.Value, at position) {
	info := describe(a.Type())
	a = addressable(a)
	b = addressable(b)
	if info.isTime {
		at.normalized = at.normalized || info.custom && a.Type() != timeType
		d.diffTime(a, b, at)
		return
	}

	reports := d.reports
	fields := d
	if info.opaque {
		fields = d.inner()
	}
	inside := position{path: at.path, normalized: at.normalized || info.custom}
	for i := range info.fields {
		f := &info.fields[i]
		if !d.comparesField(f) {
			continue
		}
		x, y := Field(a, f.Index[0]), Field(b, f.Index[0])
		switch {
		case f.concurrent:
			fields.diffConcurrent(x, y, inside.below(f.path))
		case f.omitsEmpty && isEmptyCollection(x) && isEmptyCollection(y):
		case f.IsExported() || info.equal == nil:
			fields.diff(x, y, inside.below(f.path))
		case f.Type == timeType && timeOf(x).Equal(timeOf(y)): // Equal ignores its location
			fields.diffTime(x, y, inside.below(f.path))
		}
	}

	switch {
	case info.equal != nil && d.reports == reports && d.differByMethod(info.equal, a, b, at):
		d.report(at.path, !at.normalized || Empty(b))
	case info.opaque && fields.reports > 0:
		d.report(at.path, len(fields.found.Lost) > 0)
	}
}

func (d *differ) comparesField(f *fieldInfo) bool {
	named := d.skips != nil && d.skips(f.Name)
	inUse := f.concurrent && !d.roundTrip
	return !f.transient && !named && !inUse
}

// diffConcurrent compares two atomic values or instances of sync.Map. They usually hold counters and memos, so a change is no loss.
func (d *differ) diffConcurrent(a, b reflect.Value, at position) {
	contents := d.inner()
	contents.diff(contentOf(a), contentOf(b), at)
	if contents.reports > 0 {
		d.report(at.path, false)
	}
}

func isEmptyCollection(v reflect.Value) bool {
	return (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0
}

func (d *differ) diffTime(a, b reflect.Value, at position) {
	x, y := timeOf(a), timeOf(b)
	if sameTime(x, y) {
		return
	}
	moved := !x.Equal(y) && !x.IsZero() && (!at.normalized || y.IsZero())
	d.report(at.path, moved || changesOffset(x, y))
}
