package codec

import (
	"encoding"
	"reflect"
)

func (c *compiler) pointerDecoder(t reflect.Type) decodeFunc {
	elem := c.decoder(t.Elem())
	return func(data []byte, v reflect.Value, s *scratch) []byte {
		v.Set(reflect.New(t.Elem()))
		return elem(data, v.Elem(), s)
	}
}

func (c *compiler) sliceDecoder(t reflect.Type) decodeFunc {
	elem := c.decoder(t.Elem())
	empty := reflect.MakeSlice(t, 0, 0)
	kind := t.Elem().Kind()
	// Counting the elements first saves reallocations, but would scan nested values repeatedly.
	count := kind <= reflect.Float64
	return func(data []byte, v reflect.Value, s *scratch) []byte {
		if kind == reflect.Uint8 && startsWith(data, '"') {
			return decodeBase64(data, v, s)
		}
		v.Set(empty)
		if count {
			n, _ := skipValue(data, 0)
			v.Grow(n)
		}
		data = cut(data, "[")
		for n := 0; data != nil && !startsWith(data, ']'); n++ {
			v.Grow(1)
			v.SetLen(n + 1)
			data = elem(separator(data, n), v.Index(n), s)
		}
		return cut(data, "]")
	}
}

func (c *compiler) arrayDecoder(t reflect.Type) decodeFunc {
	elem := c.decoder(t.Elem())
	return func(data []byte, v reflect.Value, s *scratch) []byte {
		data = cut(data, "[")
		for n := 0; data != nil && n < v.Len(); n++ {
			data = elem(separator(data, n), v.Index(n), s)
		}
		return cut(data, "]")
	}
}

func (c *compiler) mapDecoder(t reflect.Type) decodeFunc {
	decodeKey := c.keyDecoder(t.Key())
	decodeElem := c.decoder(t.Elem())
	textKey := hasCustomEncoding(t.Key())
	return func(data []byte, v reflect.Value, s *scratch) []byte {
		v.Set(reflect.MakeMap(t))
		key := reflect.New(t.Key()).Elem()
		elem := reflect.New(t.Elem()).Elem()
		data = cut(data, "{")
		for n := 0; data != nil && !startsWith(data, '}'); n++ {
			data = separator(data, n)
			if !startsWith(data, '"') {
				return nil
			}
			if textKey { // UnmarshalText may retain its receiver
				key = reflect.New(t.Key()).Elem()
			}
			elem.SetZero()
			data = decodeElem(cut(decodeKey(data, key, s), ":"), elem, s)
			if data != nil {
				v.SetMapIndex(key, elem)
			}
		}
		return cut(data, "}")
	}
}

func (c *compiler) keyDecoder(t reflect.Type) decodeFunc {
	switch kind := t.Kind(); {
	case reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		c.callsMethods = true
		return decodeTextUnmarshaler // the other methods do not apply to a key
	case kind == reflect.String:
		return decodeString
	case kind >= reflect.Int && kind <= reflect.Uintptr:
		return quoted(c.scalarDecoder(kind))
	}
	return c.reject()
}

// quoted reads a number or boolean that is enclosed in quotes.
func quoted(decode decodeFunc) decodeFunc {
	return func(data []byte, v reflect.Value, s *scratch) []byte {
		return cut(decode(cut(data, `"`), v, s), `"`)
	}
}
