package tables

import (
	"database/sql/driver"
	"encoding/hex"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// A key from Go and the text of a column must lead to the same tag whenever the database finds them equal. Where that is
// uncertain, the entry depends on more rows. That only costs invalidations.

var valuerType = reflect.TypeFor[driver.Valuer]()

func isKeyType(t reflect.Type) bool { return holdsKeys(t, nil) }

// holdsKeys is isKeyType for the elements of some types.
func holdsKeys(t reflect.Type, outer []reflect.Type) bool {
	zero := reflect.Zero(t)
	switch kind := t.Kind(); {
	case t.Implements(valuerType), reflect.PointerTo(t).Implements(valuerType):
		return true
	case zero.CanInt(), zero.CanUint(), kind == reflect.String, isUUID(t):
		return true
	case kind == reflect.Pointer, kind == reflect.Slice && !isBytes(t):
		return !slices.Contains(outer, t) && holdsKeys(t.Elem(), append(outer, t))
	}
	return false
}

func isUUID(t reflect.Type) bool {
	return t.Kind() == reflect.Array && t.Len() == 16 && t.Elem().Kind() == reflect.Uint8
}

// keys holds the values that a column is compared with.
type keys struct {
	texts   []string
	labels  []string // from String and TextValue methods, which a driver may send instead
	notText bool     // one was an integer or an array, which has no fixed form in a column of text
	null    bool     // one was the NULL of a driver.Valuer, or nil in a slice
	nonZero bool     // one was neither NULL nor a zero value
	unknown bool     // one has no reliable text
}

func (k *keys) merge(other keys) {
	k.texts = append(k.texts, other.texts...)
	k.labels = append(k.labels, other.labels...)
	k.notText = k.notText || other.notText
	k.null = k.null || other.null
	k.nonZero = k.nonZero || other.nonZero
	k.unknown = k.unknown || other.unknown
}

// add adds a key, or a slice of them.
func (k *keys) add(v reflect.Value) {
	switch {
	case !v.IsValid(), v.Kind() == reflect.Pointer && v.IsNil():
	case reflect.PointerTo(v.Type()).Implements(valuerType):
		k.addValuer(v)
		k.addLabels(v)
	case v.Kind() == reflect.Pointer:
		k.add(v.Elem())
	case v.Kind() == reflect.Slice && !isBytes(v.Type()):
		k.addElements(v)
	default:
		k.addPlain(v)
		k.addLabels(v)
	}
}

// addLabels adds the texts that pgx may send for a key. It uses String only for a type that has no other text.
func (k *keys) addLabels(v reflect.Value) {
	if reflect.PointerTo(v.Type()).NumMethod() == 0 {
		return
	}
	defer func() { _ = recover() }() // a driver cannot send the result of a method that panics
	pointer := pointerTo(v)
	if text, ok := textValue(pointer); ok {
		k.labels = append(k.labels, text)
	}
	hasText := v.Kind() == reflect.String || pointer.Type().Implements(valuerType)
	if stringer, ok := pointer.Interface().(fmt.Stringer); ok && !hasText {
		k.labels = append(k.labels, stringer.String())
	}
}

// textValue calls the method of a pgtype.TextValuer, whose package this module does not import.
func textValue(v reflect.Value) (text string, ok bool) {
	method := v.MethodByName("TextValue")
	if !method.IsValid() {
		return "", false
	}
	t := method.Type()
	if t.NumIn() != 0 || t.NumOut() != 2 || t.Out(0).Kind() != reflect.Struct {
		return "", false
	}
	field := method.Call(nil)[0].FieldByName("String")
	if field.Kind() != reflect.String {
		return "", false
	}
	return field.String(), true
}

func pointerTo(v reflect.Value) reflect.Value {
	pointer := reflect.New(v.Type())
	pointer.Elem().Set(v)
	return pointer
}

func (k *keys) addElements(v reflect.Value) {
	for i := range v.Len() {
		element := v.Index(i)
		k.null = k.null || element.Kind() == reflect.Pointer && element.IsNil()
		k.add(element)
	}
}

func (k *keys) addValuer(v reflect.Value) {
	value, err := pointerTo(v).Interface().(driver.Valuer).Value()
	text, _ := value.(string)
	listsKeys := strings.HasPrefix(text, "{") || strings.HasPrefix(text, "[") // as pq.Int64Array does
	switch {
	case listsKeys && v.Kind() == reflect.Slice && !isBytes(v.Type()):
		k.addElements(v)
	case err != nil, listsKeys:
		k.unknown = true
	case value == nil:
		k.null = true
	default:
		wasNonZero := k.nonZero
		k.addPlain(reflect.ValueOf(value))
		k.nonZero = wasNonZero || !v.IsZero() // the text of a zero UUID is not empty
	}
}

func (k *keys) addPlain(v reflect.Value) {
	k.nonZero = k.nonZero || !v.IsZero()
	printsUUID := isUUID(v.Type()) && v.Type().Implements(reflect.TypeFor[fmt.Stringer]())
	k.notText = k.notText || v.Kind() != reflect.String && !printsUUID
	switch {
	case v.CanInt():
		k.texts = append(k.texts, strconv.FormatInt(v.Int(), 10))
	case v.CanUint():
		k.texts = append(k.texts, strconv.FormatUint(v.Uint(), 10))
	case v.Kind() == reflect.String:
		k.texts = append(k.texts, v.String())
	case isUUID(v.Type()):
		var id [16]byte
		for i := range id {
			id[i] = byte(v.Index(i).Uint())
		}
		k.texts = append(k.texts, hex.EncodeToString(id[:]))
	default:
		k.unknown = true
	}
}

// maxFolded keeps a tag within the limit of package cache.
const maxFolded = 200

// fold maps the spellings that a database may find equal to one. It keeps letters and digits, in lowercase and without
// leading zeros. It reports false for text other than ASCII, which a collation may equate with any other, as in é and e.
func fold(text string) (folded string, ok bool) {
	out := make([]byte, 0, min(len(text), maxFolded))
	for _, c := range []byte(text) {
		if c >= utf8.RuneSelf {
			return "", false
		}
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		letter := 'a' <= c && c <= 'z'
		digit := '1' <= c && c <= '9' || c == '0' && len(out) > 0
		if (letter || digit) && len(out) < maxFolded {
			out = append(out, c)
		}
	}
	return string(out), true
}

var numberPrefix = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?`)

// asInteger returns the integer that a database may read from a text when it compares that with an integer column.
// PostgreSQL accepts 0x1F, and MySQL 7.0, 7e0 and 7abc.
func asInteger(text string) (digits string, ok bool) {
	text = strings.TrimSpace(text)
	if _, err := strconv.ParseInt(text, 10, 64); err == nil { // fold covers it
		return "", false
	}
	if n, err := strconv.ParseInt(text, 0, 64); err == nil {
		return strconv.FormatInt(n, 10), true
	}
	prefix := numberPrefix.FindString(text)
	if n, err := strconv.ParseInt(prefix, 10, 64); err == nil {
		return strconv.FormatInt(n, 10), true
	}
	n, err := strconv.ParseFloat(prefix, 64)
	return strconv.FormatFloat(n, 'f', 0, 64), err == nil
}
