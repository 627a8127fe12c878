package keys

import (
	"encoding"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"unsafe"
)

// composite encodes a struct or array key as its flattened fields, such as "(acme,42)". The type
// fixes the number of fields and commas within them are escaped, so the encoding is injective. A
// key that is a byte array has no parentheses.
//
// This is a stored format: every release must produce the same bytes.
type composite[K comparable] struct {
	fields      []field
	open, close string
	pointer     bool // K points to the struct
	parsable    bool
}

// field is a leaf of a composite key.
type field struct {
	offset uintptr
	typ    reflect.Type
	kind   reflect.Kind // Array means bytes; Struct and Pointer mean encoding.TextMarshaler
	size   uintptr
}

func newComposite[K comparable]() (*composite[K], error) {
	t := reflect.TypeFor[K]()
	c := &composite[K]{open: "(", close: ")", parsable: true}
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
		c.pointer = true
		c.parsable = false
	}
	if isByteArray(t) {
		c.open = ""
		c.close = ""
	}
	err := c.add(t, 0, "key")
	return c, err
}

func isByteArray(t reflect.Type) bool {
	return t.Kind() == reflect.Array && t.Elem().Kind() == reflect.Uint8
}

// add appends the leaves of a value of type t at the given offset in the key.
func (c *composite[K]) add(t reflect.Type, offset uintptr, path string) error {
	switch kind := t.Kind(); {
	case len(c.fields) > MaxBytes:
		return errors.New("it has too many elements")
	// The MarshalText of a scalar is ignored because it may be lossy, as for an enum's unnamed values.
	case kind >= reflect.Bool && kind <= reflect.Uint64, kind == reflect.Float32, kind == reflect.Float64, kind == reflect.String, isByteArray(t):
	case (kind == reflect.Struct || kind == reflect.Pointer) && marshalsAllFields(t):
		c.parsable = c.parsable && reflect.PointerTo(t).Implements(textUnmarshaler)
	case kind == reflect.Struct:
		for _, f := range dataFields(t) {
			if err := c.add(f.Type, offset+f.Offset, path+"."+f.Name); err != nil {
				return err
			}
		}
		return nil
	case kind == reflect.Array:
		for i := range t.Len() {
			if err := c.add(t.Elem(), offset+uintptr(i)*t.Elem().Size(), path+"[]"); err != nil {
				return err
			}
		}
		return nil
	default:
		return fmt.Errorf("%s has type %v, which has no default encoding", path, t)
	}
	c.fields = append(c.fields, field{offset, t, t.Kind(), t.Size()})
	return nil
}

// stringOffsets returns the offsets of the string fields within K itself.
func (c *composite[K]) stringOffsets() (offsets []uintptr) {
	for _, f := range c.fields {
		if f.kind == reflect.String && !c.pointer {
			offsets = append(offsets, f.offset)
		}
	}
	return offsets
}

// base returns the address that the field offsets are relative to.
func (c *composite[K]) base(key *K) unsafe.Pointer {
	if c.pointer {
		return *(*unsafe.Pointer)(unsafe.Pointer(key))
	}
	return unsafe.Pointer(key)
}

func (c *composite[K]) append(dst []byte, key K) ([]byte, error) {
	base := c.base(&key)
	if base == nil {
		return dst, errNilKey
	}
	dst = append(dst, c.open...)
	for i := range c.fields {
		if i > 0 {
			dst = append(dst, ',')
		}
		f := &c.fields[i]
		if f.kind != reflect.Struct && f.kind != reflect.Pointer {
			dst = f.appendScalar(dst, unsafe.Add(base, f.offset))
			continue
		}
		onHeap := key // so that keys without such a field do not escape
		v := reflect.NewAt(f.typ, unsafe.Add(c.base(&onHeap), f.offset)).Elem()
		if f.kind == reflect.Pointer && v.IsNil() {
			dst = append(dst, "%nil"...)
			continue
		}
		text, err := marshalText(v.Interface().(encoding.TextMarshaler))
		if err != nil {
			return dst, err
		}
		dst = appendEscaped(dst, string(text))
	}
	return append(dst, c.close...), nil
}

func (f *field) appendScalar(dst []byte, p unsafe.Pointer) []byte {
	switch f.kind {
	case reflect.String:
		return appendEscaped(dst, *(*string)(p))
	case reflect.Array:
		return appendBytes(dst, unsafe.Slice((*byte)(p), f.size))
	case reflect.Bool:
		return strconv.AppendBool(dst, *(*bool)(p))
	case reflect.Float32:
		return appendFloat(dst, float64(*(*float32)(p)), 32)
	case reflect.Float64:
		return appendFloat(dst, *(*float64)(p), 64)
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return strconv.AppendInt(dst, intAt(p, f.size), 10)
	}
	return strconv.AppendUint(dst, uintAt(p, f.size), 10)
}

func appendFloat(dst []byte, v float64, bits int) []byte {
	if v == 0 { // -0 and 0 are the same key
		return append(dst, '0')
	}
	return strconv.AppendFloat(dst, v, 'g', -1, bits)
}

// appendEscaped percent-encodes the separator, and the braces that would form a cluster hash tag.
func appendEscaped(dst []byte, s string) []byte {
	const digits = "0123456789ABCDEF"
	for i := range len(s) {
		switch b := s[i]; b {
		case '%', ',', '{', '}':
			dst = append(dst, '%', digits[b>>4], digits[b&15])
		default:
			dst = append(dst, b)
		}
	}
	return dst
}

// appendBytes appends b in hexadecimal. Sixteen bytes are grouped like a UUID.
func appendBytes(dst, b []byte) []byte {
	if len(b) == 16 {
		for _, n := range [...]int{4, 2, 2, 2} {
			dst = append(hex.AppendEncode(dst, b[:n]), '-')
			b = b[n:]
		}
	}
	return hex.AppendEncode(dst, b)
}

func (c *composite[K]) parse(text string) (key K, err error) {
	text, opened := strings.CutPrefix(text, c.open)
	text, closed := strings.CutSuffix(text, c.close)
	var parts []string
	if text != "" || len(c.fields) > 0 {
		parts = strings.Split(text, ",")
	}
	if !opened || !closed || len(parts) != len(c.fields) {
		return key, strconv.ErrSyntax
	}
	for i, f := range c.fields {
		part, err := url.PathUnescape(parts[i])
		if err == nil {
			err = parseInto(reflect.NewAt(f.typ, unsafe.Add(unsafe.Pointer(&key), f.offset)).Elem(), part)
		}
		if err != nil {
			return key, err
		}
	}
	return key, nil
}

// parseInto parses a leaf value into the addressable v.
func parseInto(v reflect.Value, text string) error {
	switch {
	case v.Kind() == reflect.String:
		v.SetString(text)
		return nil
	case v.Kind() == reflect.Bool:
		b, err := strconv.ParseBool(text)
		v.SetBool(b)
		return err
	case v.Kind() == reflect.Array:
		b, err := hex.DecodeString(strings.ReplaceAll(text, "-", ""))
		if len(b) != v.Len() {
			return strconv.ErrSyntax
		}
		copy(v.Bytes(), b)
		return err
	case v.CanInt():
		n, err := strconv.ParseInt(text, 10, v.Type().Bits())
		v.SetInt(n)
		return err
	case v.CanUint():
		n, err := strconv.ParseUint(text, 10, v.Type().Bits())
		v.SetUint(n)
		return err
	case v.CanFloat():
		n, err := strconv.ParseFloat(text, v.Type().Bits())
		v.SetFloat(n)
		return err
	}
	return v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(text))
}
