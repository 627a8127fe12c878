// Package option validates constructor arguments and fills in defaults, so that all public packages report
// invalid options in the same way.
package option

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Off disables an option whose documentation allows it.
const Off = -1

// Error describes an invalid option and how to correct it.
type Error struct {
	Field  string
	Value  any
	Remedy string
}

func (e *Error) Error() string {
	return fmt.Sprintf("%.300s is %.500s: %s", e.Field, fmt.Sprint(e.Value), e.Remedy) // both can come from a file
}

// Refuse returns an *Error.
func Refuse(field string, value any, remedy string) error { return &Error{field, value, remedy} }

// MaxShown is the number of bytes of a caller's text that an error shows.
const MaxShown = 100

// Quote quotes the start of a text for an error, so that refusing a large input is cheap.
func Quote[T ~string | ~[]byte](text T) string {
	if len(text) > MaxShown {
		return strconv.Quote(string(text[:MaxShown]) + "...")
	}
	return strconv.Quote(string(text))
}

// Range is the set of valid durations for a field.
type Range struct {
	Min, Max time.Duration
	Off      bool // Off is also valid
}

// Duration replaces zero with the default, if there is one, and validates other values.
func Duration(field string, d *time.Duration, def time.Duration, valid Range) error {
	switch {
	case *d == 0 && def != 0:
		*d = def
	case *d == Off && valid.Off:
	case *d < valid.Min, *d > valid.Max:
		remedy := fmt.Sprintf("must be %v to %v", valid.Min, valid.Max)
		if def != 0 {
			remedy += ", 0 for the default"
		}
		if valid.Off {
			remedy += ", or Off"
		}
		return &Error{field, *d, remedy}
	}
	return nil
}

// Count replaces zero with the default, and validates other values.
func Count[N int | int64](field string, n *N, def, limit N) error {
	switch {
	case *n == 0:
		*n = def
	case *n < 0, *n > limit:
		return &Error{field, *n, fmt.Sprintf("must be 1 to %d, or 0 for the default", limit)}
	}
	return nil
}

// DefaultNamespace is the default prefix of Redis keys and channels.
const DefaultNamespace = "nearside"

// Namespace returns a private copy of a configured namespace, or the default.
func Namespace(name string) string { return cmp.Or(strings.Clone(name), DefaultNamespace) }

// Escape encodes a name as a key segment. The encoding is injective, and has no colons or hash tags.
func Escape(name string) string { return escapes.Replace(name) }

var escapes = strings.NewReplacer("%", "%25", ":", "%3A", "{", "%7B", "}", "%7D")

// Fold normalizes a name from a configuration file, so that LocalTTL, local_ttl and local-ttl are equal.
func Fold(name string) string { return strings.ToLower(separators.Replace(name)) }

var separators = strings.NewReplacer("_", "", "-", "")

// Printable refuses a name that would break the errors, logs and metrics that show it.
func Printable(field, name string) error {
	if utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl) {
		return nil
	}
	return Refuse(field, Quote(name), "must be UTF-8 without control characters")
}
