package base

import (
	"errors"
	"fmt"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// Package cache exports and documents these errors.
var (
	ErrNotFound    = errors.New("cache: not found")
	ErrNotCached   = errors.New("cache: not cached")
	ErrCodec       = errors.New("cache: codec failed")
	ErrNotKept     = errors.New("cache: value was not stored")
	ErrNested      = errors.New("cache: loader requested a key that it is loading; read the row from the source")
	ErrUnavailable = errors.New("cache: Redis is unavailable, and the policy allows no fallback")
	ErrUnknown     = store.ErrUnknown
	ErrClosed      = pending.ErrClosed
)

// ErrUnreadable is the result for a value of an authoritative cache that has another type or schema, or is damaged.
var ErrUnreadable = fmt.Errorf("%w: the stored value has another type, codec or Policy.Schema, or is damaged", ErrCodec)

// possiblyAbsentError is the result of PossiblyAbsent.
type possiblyAbsentError struct{ error }

func (e possiblyAbsentError) Unwrap() error { return e.error }

// PossiblyAbsent marks a not-found error that is not known to concern the requested row. It is not cached, because
// the row may exist. It also rules out a stale value, because the row may have been deleted.
func PossiblyAbsent(err error) error { return possiblyAbsentError{err} }

// IsPossiblyAbsent reports whether err itself is a result of PossiblyAbsent.
func IsPossiblyAbsent(err error) bool {
	_, ok := err.(possiblyAbsentError)
	return ok
}

// WrapsPossiblyAbsent reports whether err is or wraps a result of PossiblyAbsent.
func WrapsPossiblyAbsent(err error) bool {
	_, ok := errors.AsType[possiblyAbsentError](err)
	return ok
}

// IsAbsent reports whether a loader's error means that the row does not exist.
func IsAbsent(err error) bool {
	return errors.Is(err, ErrNotFound) && !WrapsPossiblyAbsent(err) && !IsPanic(err)
}

// IsPanic reports whether err is or wraps a panic.
func IsPanic(err error) bool {
	_, ok := errors.AsType[*guard.PanicError](err)
	return ok
}

// Absence returns ErrNotFound for a negative entry.
func Absence(row *Row) error {
	if row.Negative {
		return ErrNotFound
	}
	return nil
}

// DescribesRow reports whether a read with this error has returned a value or an absence, as opposed to a failure.
func DescribesRow(err error) bool {
	return err == nil || err == ErrNotFound || IsPossiblyAbsent(err)
}

var errorTypes = []telemetry.Known{
	{Err: ErrClosed, Kind: "closed"},
	{Err: loadlimit.ErrOverloaded, Kind: "overloaded"},
	{Err: ErrUnavailable, Kind: "unavailable"},
	{Err: ErrCodec, Kind: "codec"},
	{Err: keys.ErrBadKey, Kind: "bad_key"},
	{Err: ErrNested, Kind: "nested"},
}

// ErrorType returns the error.type attribute of an error. "Not found" is not an error.
func ErrorType(err error) string {
	switch {
	case err == nil, IsAbsent(err), IsPossiblyAbsent(err):
		return ""
	case IsPanic(err):
		return "panic"
	}
	return telemetry.KindOf(err, errorTypes)
}
