package codec

import (
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf8"
)

// A value that has no other source is stored despite a difference, unless that is a loss. This file tells which it is.

// isLoss reports whether the difference between two values of one type loses data. normalized is true within a type that has its
// own encoding, which may change its contents but not drop them.
func isLoss(before, after reflect.Value, normalized bool) bool {
	switch kind := before.Kind(); {
	case Empty(before):
		return false
	case kind == reflect.Interface: // after may be empty: json.Number("0") can become 0.0
		return !sameContent(before.Elem(), after.Elem(), 0)
	case isBytes(before.Type()) && hasCustomEncoding(before.Type()): // such as json.RawMessage, which is reformatted
		return Empty(after) && string(bytesOf(before)) != "null"
	case Empty(after):
		return true
	case kind == reflect.String:
		return !normalized || !utf8.ValidString(before.String())
	case isBytes(before.Type()):
		return !normalized || replacesText(bytesOf(before), bytesOf(after))
	case kind == reflect.Slice:
		return after.Len() < before.Len()
	case kind == reflect.Map:
		return !normalized || after.Len() < before.Len() || hasInvalidKey(before)
	}
	return !normalized
}

// replacesText reports whether bytes were written as text, in which JSON replaces invalid UTF-8.
func replacesText(before, after []byte) bool { return !utf8.Valid(before) && utf8.Valid(after) }

func hasInvalidKey(m reflect.Value) bool {
	for key := range m.Seq() {
		if key.Kind() == reflect.String && !utf8.ValidString(key.String()) {
			return true
		}
	}
	return false
}

// maxContentDepth ends the comparison of a cycle.
const maxContentDepth = 64

// sameContent reports whether the value of an interface survived a change of its dynamic type. JSON does
// not record that type: numbers, text, lists and maps keep their meaning, but bytes and times come back
// as text, and structs as maps.
func sameContent(before, after reflect.Value, depth int) bool {
	for ; depth < maxContentDepth && (before.Kind() == reflect.Pointer || before.Kind() == reflect.Interface); depth++ {
		before = before.Elem()
	}
	if after.Kind() == reflect.Interface {
		after = after.Elem()
	}
	switch kind := before.Kind(); {
	case !before.IsValid() || depth >= maxContentDepth:
		return true
	case !after.IsValid():
		return Empty(before)
	case isNumber(before) || isNumber(after):
		return isNumber(before) && isNumber(after) && sameNumber(before, after)
	case before.Type() == timeType && after.Type() == timeType:
		return !changesOffset(timeOf(before), timeOf(after))
	case kind == reflect.String:
		return after.Kind() == reflect.String && before.String() == after.String()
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
