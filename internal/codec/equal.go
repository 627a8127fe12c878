package codec

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
	"time"
)

func equalBytes(a, b reflect.Value) bool {
	if a.Kind() == reflect.Slice {
		return bytes.Equal(a.Bytes(), b.Bytes())
	}
	return a.Equal(b)
}

// sameContent reports whether the value of an interface survived a change of its dynamic type. JSON does
// not record that type: numbers, text, lists and maps keep their meaning, but bytes and times come back
// as text, and structs as maps.
func sameContent(before, after reflect.Value, depth int) bool {
	for ; depth < maxDepth && (before.Kind() == reflect.Pointer || before.Kind() == reflect.Interface); depth++ {
		before = before.Elem()
	}
	if after.Kind() == reflect.Interface {
		after = after.Elem()
	}
	switch kind := before.Kind(); {
	case !before.IsValid() || depth >= maxDepth:
		return true
	case !after.IsValid():
		return Empty(before)
	case isNumber(before) || isNumber(after):
		return isNumber(before) && isNumber(after) && sameNumber(before, after)
	case before.Type() == timeType && after.Type() == timeType:
		return !changesOffset(before, after)
	case before.Type() == after.Type() && kind != reflect.Slice && kind != reflect.Map:
		return true
	case kind == reflect.Slice, kind == reflect.Array:
		if after.Kind() != reflect.Slice || after.Len() < before.Len() {
			return before.Len() == 0
		}
		for i := range before.Len() {
			if !sameContent(before.Index(i), after.Index(i), depth+1) {
				return false
			}
		}
		return true
	case kind == reflect.Map && after.Kind() == reflect.Map:
		for key, element := range before.Seq2() {
			if key.Kind() != reflect.String || !key.CanConvert(after.Type().Key()) { // other keys become text
				return false
			}
			if !sameContent(element, after.MapIndex(key.Convert(after.Type().Key())), depth+1) {
				return false
			}
		}
		return true
	default:
		return kind == after.Kind() && kind != reflect.Struct
	}
}

func isNumber(v reflect.Value) bool {
	return v.CanInt() || v.CanUint() || v.CanFloat() || v.Type() == reflect.TypeFor[json.Number]()
}

// sameNumber reports whether two numbers of any types are equal. A float counts as its shortest decimal form, so the
// text 0.1 survives as a float, and an integer above 2^53 usually does not.
func sameNumber(a, b reflect.Value) bool {
	if a.CanFloat() && b.CanFloat() && a.Float() == b.Float() {
		return true
	}
	return scientific(decimal(a)) == scientific(decimal(b))
}

// scientificForm is the same for all spellings of a decimal number: 0.digits times ten to the power of exponent.
type scientificForm struct {
	negative bool
	digits   string // without leading and trailing zeros
	exponent int64
}

// scientific works on the text, because arithmetic on a number such as 1e-999999 would be slow.
func scientific(text string) scientificForm {
	text, negative := strings.CutPrefix(strings.ToLower(text), "-")
	mantissa, power, _ := strings.Cut(text, "e")
	whole, fraction, _ := strings.Cut(mantissa, ".")
	digits := strings.TrimLeft(whole+fraction, "0")
	if digits == "" {
		return scientificForm{}
	}
	exponent, _ := strconv.ParseInt(power, 10, 32) // 0 if there is none, and capped if it is huge
	return scientificForm{negative, strings.TrimRight(digits, "0"), exponent + int64(len(digits)-len(fraction))}
}

func decimal(number reflect.Value) string {
	switch {
	case number.CanInt():
		return strconv.FormatInt(number.Int(), 10)
	case number.CanUint():
		return strconv.FormatUint(number.Uint(), 10)
	case number.CanFloat():
		return strconv.FormatFloat(number.Float(), 'g', -1, number.Type().Bits())
	}
	return number.String()
}

var timeType = reflect.TypeFor[time.Time]()

// changesOffset reports whether two times are the same instant with different offsets from UTC, so that they have
// different clock times, and possibly different dates.
func changesOffset(before, after reflect.Value) bool {
	if !before.CanInterface() {
		return false
	}
	x := timeOf(before)
	y := timeOf(after)
	_, offsetX := x.Zone()
	_, offsetY := y.Zone()
	return offsetX != offsetY && x.Equal(y) && !x.IsZero()
}

func timeOf(v reflect.Value) time.Time {
	if v.Type() != timeType {
		v = v.Convert(timeType)
	}
	t, _ := reflect.TypeAssert[time.Time](v)
	return t
}

// equalMethod returns a function that calls Equal or Cmp, if t has one that takes its own type.
func equalMethod(t reflect.Type) func(a, b reflect.Value) bool {
	if t == timeType { // common enough to avoid the cost of a reflective call
		return func(a, b reflect.Value) bool { return timeOf(a).Equal(timeOf(b)) }
	}
	// The names are constants, because the linker would otherwise retain every method of the program.
	m, ok := reflect.PointerTo(t).MethodByName("Equal")
	result := reflect.Bool
	if !ok {
		m, ok = reflect.PointerTo(t).MethodByName("Cmp")
		result = reflect.Int
	}
	if !ok || m.Type.NumIn() != 2 || m.Type.NumOut() != 1 || m.Type.Out(0).Kind() != result {
		return nil
	}
	other := m.Type.In(1)
	if other != t && other != reflect.PointerTo(t) {
		return nil
	}
	return func(a, b reflect.Value) bool {
		if other != t {
			b = addressOfCopy(b)
		}
		got := m.Func.Call([]reflect.Value{addressOfCopy(a), b})[0] // on a copy, because some Cmp methods modify their receiver
		return got.IsZero() == (result == reflect.Int)
	}
}

// addressOfCopy returns a pointer to a copy of v, which has all methods of its type.
func addressOfCopy(v reflect.Value) reflect.Value {
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	return p
}
