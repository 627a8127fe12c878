package byvalue

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/internal/codec"
)

// ErrTooLong means that a text exceeds its limit, as that of a cycle always does.
var ErrTooLong = errors.New("the text is too long")

// Append appends a text that is the same for two values of one type only if they are equal. The same holds for the texts of
// several values in a row. The type must pass Check. It fails if the result would exceed limit bytes, or an interface
// holds a type that does not pass.
func Append(dst []byte, v reflect.Value, limit int) ([]byte, error) {
	e := encoder{text: dst, limit: limit}
	e.value(v)
	return e.text, e.err
}

type encoder struct {
	text  []byte
	limit int
	err   error
}

// fits reports whether encoding can go on with at least n more bytes.
func (e *encoder) fits(n int) bool {
	if e.err == nil && n > e.limit-len(e.text) {
		e.err = ErrTooLong
	}
	return e.err == nil
}

func (e *encoder) value(v reflect.Value) {
	if !e.fits(1) {
		return
	}
	e.text = append(e.text, ' ')
	switch kind := v.Kind(); {
	case v.CanInt():
		e.text = strconv.AppendInt(e.text, v.Int(), 10)
	case v.CanUint():
		e.text = strconv.AppendUint(e.text, v.Uint(), 10)
	case v.CanFloat():
		e.text = strconv.AppendFloat(e.text, v.Float(), 'g', -1, 64)
	case v.CanComplex():
		e.text = append(e.text, strconv.FormatComplex(v.Complex(), 'g', -1, 128)...)
	case kind == reflect.Bool:
		e.text = strconv.AppendBool(e.text, v.Bool())
	case kind == reflect.String:
		e.quote(v.String())
	case kind == reflect.Array:
		e.elements(v)
	case isTime(v.Type()):
		e.time(v)
	case kind == reflect.Struct:
		e.fields(v)
	case v.IsNil():
		e.text = append(e.text, "nil"...)
	default:
		e.reference(v)
	}
	e.fits(0)
}

// reference appends what a pointer, slice, map or interface refers to.
func (e *encoder) reference(v reflect.Value) {
	switch kind := v.Kind(); {
	case v.Type() == locationType:
		zone, _ := reflect.TypeAssert[*time.Location](v)
		e.time(reflect.ValueOf(time.Unix(0, 0).In(zone)))
	case kind == reflect.Pointer:
		e.text = append(e.text, '&')
		e.value(v.Elem())
	case kind == reflect.Interface:
		e.dynamic(v.Elem())
	case kind == reflect.Map:
		e.length(v)
		e.entries(v)
	case v.Type().Elem().Kind() == reflect.Uint8:
		e.quote(string(v.Bytes()[:min(v.Len(), e.limit)]))
	default:
		e.length(v)
		e.elements(v)
	}
}

func (e *encoder) quote(text string) {
	if e.fits(len(text)) {
		e.text = strconv.AppendQuote(e.text, text)
	}
}

func (e *encoder) length(v reflect.Value) {
	e.text = append(e.text, '#')
	e.text = strconv.AppendInt(e.text, int64(v.Len()), 10)
}

func (e *encoder) time(v reflect.Value) {
	if v.Type() != timeType {
		v = v.Convert(timeType)
	}
	t, _ := reflect.TypeAssert[time.Time](v)
	e.text = t.AppendFormat(e.text, time.RFC3339Nano)
	e.quote(t.Location().String())

	start, end := t.ZoneBounds()
	fixed := start.IsZero() && end.IsZero()
	if !fixed || t.Location() == time.UTC || t.Location() == time.Local {
		return
	}
	e.text = append(e.text, fixedZone...)
	if _, offset := t.Zone(); offset%60 != 0 { // the format omits those seconds
		e.text = strconv.AppendInt(e.text, int64(offset), 10)
	}
}

// fixedZone tells a fixed zone from a loaded one with the same name. It occurs nowhere else, because strings are quoted.
const fixedZone = "\x00"

// AppendStored appends a text as it is part of a Redis key.
func AppendStored(dst []byte, text string) []byte {
	for part := range strings.SplitSeq(text, fixedZone) {
		dst = append(dst, part...)
	}
	return dst
}

func (e *encoder) elements(v reflect.Value) {
	for i := 0; i < v.Len() && e.err == nil; i++ {
		e.value(v.Index(i))
	}
}

func (e *encoder) fields(v reflect.Value) {
	for _, i := range dataFields(v.Type()) {
		field := v.Field(i)
		if !field.CanInterface() {
			v = addressable(v)
			field = codec.Field(v, i)
		}
		e.value(field)
	}
}

// entries appends the keys and values of a map, in the order of their texts.
func (e *encoder) entries(v reflect.Value) {
	start := len(e.text)
	var texts [][]byte
	for entry := v.MapRange(); e.err == nil && entry.Next(); {
		from := len(e.text)
		e.value(entry.Key())
		e.value(entry.Value())
		texts = append(texts, e.text[from:])
	}
	if e.err == nil {
		slices.SortFunc(texts, bytes.Compare)
		copy(e.text[start:], slices.Concat(texts...))
	}
}

func (e *encoder) dynamic(v reflect.Value) {
	name, err := nameOf(v.Type())
	if err != nil {
		e.err = err
		return
	}
	e.text = append(e.text, name...)
	e.value(v)
}
