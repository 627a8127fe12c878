package codec

import (
	"encoding"
	"encoding/base64"
	"encoding/json"
	"reflect"
	"strconv"
	"time"
)

func nullable(decode decodeFunc) decodeFunc {
	return func(data []byte, v reflect.Value, s *scratch) []byte {
		if startsWith(data, 'n') {
			return cut(data, "null")
		}
		return decode(data, v, s)
	}
}

func decodeBool(data []byte, v reflect.Value, _ *scratch) []byte {
	if startsWith(data, 't') {
		v.SetBool(true)
		return cut(data, "true")
	}
	return cut(data, "false")
}

func decodeString(data []byte, v reflect.Value, s *scratch) []byte {
	text, rest := scanString(data)
	v.SetString(s.copyString(text, len(rest)))
	return rest
}

func decodeStrings(data []byte, v reflect.Value, s *scratch) []byte {
	list := make([]string, 0, 8)
	for data = cut(data, "["); data != nil && !startsWith(data, ']'); {
		var text []byte
		text, data = scanString(separator(data, len(list)))
		list = append(list, s.copyString(text, len(data)))
	}
	*(*[]string)(v.Addr().UnsafePointer()) = append([]string{}, list...)
	return cut(data, "]")
}

func decodeTime(data []byte, v reflect.Value, _ *scratch) []byte {
	_, rest := scanString(data)
	if rest == nil || (*time.Time)(v.Addr().UnsafePointer()).UnmarshalJSON(data[:len(data)-len(rest)]) != nil {
		return nil
	}
	return rest
}

func decodeInt(data []byte, v reflect.Value, _ *scratch) []byte {
	negative := startsWith(data, '-')
	if negative {
		data = data[1:]
	}
	magnitude, rest := scanUint(data)
	n := int64(magnitude)
	if negative {
		n = -n
	}
	if n < 0 != negative || v.OverflowInt(n) {
		return nil
	}
	v.SetInt(n)
	return rest
}

func decodeUint(data []byte, v reflect.Value, _ *scratch) []byte {
	n, rest := scanUint(data)
	if v.OverflowUint(n) {
		return nil
	}
	v.SetUint(n)
	return rest
}

func decodeFloat(data []byte, v reflect.Value, _ *scratch) []byte {
	number, rest := scanNumber(data)
	n, err := strconv.ParseFloat(string(number), v.Type().Bits())
	if err != nil {
		return nil
	}
	v.SetFloat(n)
	return rest
}

func decodeBase64(data []byte, v reflect.Value, _ *scratch) []byte {
	text, rest := scanString(data)
	raw := make([]byte, base64.StdEncoding.DecodedLen(len(text)))
	n, err := base64.StdEncoding.Decode(raw, text)
	if err != nil {
		return nil
	}
	v.SetBytes(raw[:n])
	return rest
}

func decodeUnmarshaler(data []byte, v reflect.Value, _ *scratch) []byte {
	_, rest := skipValue(data, 0)
	n := len(data) - len(rest)
	if rest == nil || v.Addr().Interface().(json.Unmarshaler).UnmarshalJSON(data[:n:n]) != nil {
		return nil
	}
	return rest
}

func decodeTextUnmarshaler(data []byte, v reflect.Value, _ *scratch) []byte {
	text, rest := scanString(data)
	if rest == nil || v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText(text) != nil {
		return nil
	}
	return rest
}
