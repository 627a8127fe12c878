package codec

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"strconv"
	"unicode/utf8"
)

// The functions in this file read one token from the start of their input and return the rest of it.
// A nil rest means that the token is invalid, or is in a form that encoding/json does not write.

// cut consumes a literal.
func cut(data []byte, literal string) (rest []byte) {
	if len(data) < len(literal) || string(data[:len(literal)]) != literal {
		return nil
	}
	return data[len(literal):]
}

func startsWith(data []byte, c byte) bool { return len(data) > 0 && data[0] == c }

// scanNumber returns the text of a number.
func scanNumber(data []byte) (number, rest []byte) {
	rest = data
	if startsWith(rest, '-') {
		rest = rest[1:]
	}
	if startsWith(rest, '0') {
		rest = rest[1:]
	} else {
		rest = skipDigits(rest)
	}
	if startsWith(rest, '.') {
		rest = skipDigits(rest[1:])
	}
	if startsWith(rest, 'e') || startsWith(rest, 'E') {
		rest = rest[1:]
		if startsWith(rest, '+') || startsWith(rest, '-') {
			rest = rest[1:]
		}
		rest = skipDigits(rest)
	}
	return data[:len(data)-len(rest)], rest
}

// scanUint reads the digits of an integer. A fraction or exponent stays in the rest, where no decoder
// accepts it.
func scanUint(data []byte) (n uint64, rest []byte) {
	digits := 0
	for ; digits < len(data) && data[digits]-'0' <= 9; digits++ {
		n = n*10 + uint64(data[digits]-'0')
	}
	const largest = "18446744073709551615"
	leadingZero := digits > 1 && data[0] == '0'
	overflows := digits > len(largest) || digits == len(largest) && string(data[:digits]) > largest
	if digits == 0 || leadingZero || overflows {
		return 0, nil
	}
	return n, data[digits:]
}

// skipDigits consumes one or more digits.
func skipDigits(data []byte) (rest []byte) {
	n := 0
	for n < len(data) && data[n]-'0' <= 9 {
		n++
	}
	if n == 0 {
		return nil
	}
	return data[n:]
}

// scanString returns the contents of a string. They alias the input unless the string has escapes.
func scanString(data []byte) (text, rest []byte) {
	if !startsWith(data, '"') {
		return nil, nil
	}
	data = data[1:]
	n := plainLen(data)
	text = data[:n:n]
	rest = data[n:]
	for startsWith(rest, '\\') {
		var r rune
		r, rest = scanEscape(rest)
		if rest == nil {
			return nil, nil
		}
		n = plainLen(rest)
		text = append(utf8.AppendRune(text, r), rest[:n]...)
		rest = rest[n:]
	}
	return text, cut(rest, `"`)
}

// plainLen returns the offset of the first quote, backslash, control character or invalid UTF-8.
func plainLen(data []byte) (n int) {
	const ones, highBits = 0x0101010101010101, 0x8080808080808080
	for {
		for ; n+8 <= len(data); n += 8 { // skips ordinary ASCII, eight bytes at a time
			word := binary.LittleEndian.Uint64(data[n:])
			if special := (word | (word - ' '*ones) | ((word ^ '"'*ones) - ones) | ((word ^ '\\'*ones) - ones)) & highBits; special != 0 {
				n += bits.TrailingZeros64(special) / 8
				break
			}
		}
		if n == len(data) {
			return n
		}
		switch c := data[n]; {
		case c == '"' || c == '\\' || c < ' ':
			return n
		case c < utf8.RuneSelf:
			n++
		default:
			_, size := utf8.DecodeRune(data[n:])
			if size == 1 {
				return n
			}
			n += size
		}
	}
}

// scanEscape reads an escape sequence other than a surrogate.
func scanEscape(data []byte) (r rune, rest []byte) {
	if len(data) >= 6 && data[1] == 'u' {
		if code, err := strconv.ParseUint(string(data[2:6]), 16, 16); err == nil && utf8.ValidRune(rune(code)) {
			return rune(code), data[6:]
		}
	} else if len(data) >= 2 {
		if i := bytes.IndexByte([]byte(`"\/bfnrt`), data[1]); i >= 0 {
			return rune("\"\\/\b\f\n\r\t"[i]), data[2:]
		}
	}
	return 0, nil
}

// skipValue validates any value. It also returns the number of members of an array or object.
func skipValue(data []byte, depth int) (members int, rest []byte) {
	if len(data) == 0 || depth > maxNesting {
		return 0, nil
	}
	switch first := data[0]; first {
	case '"':
		_, rest = scanString(data)
	case 't':
		rest = cut(data, "true")
	case 'f':
		rest = cut(data, "false")
	case 'n':
		rest = cut(data, "null")
	case '[':
		for rest = data[1:]; rest != nil && !startsWith(rest, ']'); members++ {
			_, rest = skipValue(separator(rest, members), depth+1)
		}
		rest = cut(rest, "]")
	case '{':
		for rest = data[1:]; rest != nil && !startsWith(rest, '}'); members++ {
			_, rest = scanString(separator(rest, members))
			_, rest = skipValue(cut(rest, ":"), depth+1)
		}
		rest = cut(rest, "}")
	default:
		_, rest = scanNumber(data)
	}
	return members, rest
}

// separator consumes the comma before every member but the first.
func separator(data []byte, member int) (rest []byte) {
	if member == 0 {
		return data
	}
	return cut(data, ",")
}
