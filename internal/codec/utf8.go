package codec

import (
	"bytes"
	"reflect"
	"time"
	"unicode/utf8"
)

// replacesText reports whether encoding v as out has replaced invalid UTF-8 with U+FFFD.
//
// encoding/json cannot report that for a marshal method that calls it again, and valid text can contain U+FFFD too. Text
// therefore counts as replaced if v has invalid UTF-8 and its valid text has fewer of those characters than out.
func replacesText[V any](v V, out []byte) bool {
	written := countReplacements(out)
	if written == 0 {
		return false
	}
	s := textSurvey{counts: map[reference]int{}}
	s.add(reflect.ValueOf(v), false, 0)
	return s.mayBeInvalid && s.replacements < written
}

// countReplacements also counts the escape of U+FFFD, which other encoders write and a json.RawMessage can contain.
func countReplacements(text []byte) int {
	return bytes.Count(text, []byte("\ufffd")) + bytes.Count(text, []byte(`\ufffd`))
}

// maxJSONDepth is the nesting that encoding/json can decode.
const maxJSONDepth = 10_000

// textSurvey describes the text that the JSON of a value can contain.
type textSurvey struct {
	replacements int               // in valid text
	mayBeInvalid bool              // some text is invalid, or could not be read
	counts       map[reference]int // the replacements behind each reference so far
}

// reference identifies what a pointer, map or slice refers to.
type reference struct {
	t       reflect.Type
	address uintptr
	length  int
}

// add surveys a value. custom is true within a type with a marshal method, which may also write unexported fields and
// byte slices as text.
func (s *textSurvey) add(v reflect.Value, custom bool, depth int) {
	if !v.IsValid() || v.Type() == reflect.TypeFor[*time.Location]() {
		return
	}
	if depth > maxJSONDepth {
		s.mayBeInvalid = true
		return
	}
	r, isReference := referenceOf(v)
	if !isReference {
		s.addContents(v, custom, depth)
		return
	}
	if n, seen := s.counts[r]; seen { // JSON repeats a shared value
		s.replacements += n
		return
	}
	s.counts[r] = 0 // ends a cycle
	before := s.replacements
	s.addContents(v, custom, depth)
	s.counts[r] = s.replacements - before
}

func (s *textSurvey) addContents(v reflect.Value, custom bool, depth int) {
	custom = custom || marshalsItself(v.Type())
	switch v.Kind() {
	case reflect.String:
		s.addText([]byte(v.String()))
	case reflect.Pointer, reflect.Interface:
		isHidden := custom && !v.CanInterface() && !v.IsNil()
		if isHidden && isSynchronized(v.Elem().Type()) { // another goroutine may be changing it
			s.mayBeInvalid = true
			return
		}
		s.add(v.Elem(), custom, depth+1)
	case reflect.Struct:
		for f, field := range v.Fields() {
			inJSON := (f.IsExported() || embedsStruct(f)) && f.Tag.Get("json") != "-"
			if inJSON || custom {
				s.add(field, custom, depth+1)
			}
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		s.addElements(v, custom, depth)
	}
}

func (s *textSurvey) addElements(v reflect.Value, custom bool, depth int) {
	elem := v.Type().Elem()
	if v.Kind() == reflect.Map || elem.Kind() != reflect.Uint8 {
		for key, element := range v.Seq2() {
			s.add(key, custom, depth+1)
			s.add(element, custom, depth+1)
		}
		return
	}
	if custom || marshalsItself(elem) {
		text := make([]byte, v.Len()) // Value.Bytes cannot read every array
		for i := range text {
			text[i] = byte(v.Index(i).Uint())
		}
		s.addText(text)
	}
}

func (s *textSurvey) addText(text []byte) {
	if !utf8.Valid(text) {
		s.mayBeInvalid = true
		return
	}
	s.replacements += countReplacements(text)
}

func referenceOf(v reflect.Value) (r reference, ok bool) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Map:
		return reference{t: v.Type(), address: v.Pointer()}, true
	case reflect.Slice:
		return reference{t: v.Type(), address: v.Pointer(), length: v.Len()}, true
	}
	return reference{}, false
}

// isSynchronized reports whether a type is a struct with a lock or an atomic value.
func isSynchronized(t reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return false
	}
	for f := range t.Fields() {
		field := f.Type
		if field.Kind() == reflect.Pointer {
			field = field.Elem()
		}
		if pkg := field.PkgPath(); pkg == "sync" || pkg == "sync/atomic" {
			return true
		}
	}
	return false
}
