package codec

import (
	"encoding/json"
	"fmt"
	"runtime"
	"strings"

	"github.com/go-nearside/nearside/internal/guard"
)

// Call runs application code that is given a value, and returns its error or panic redacted.
func Call(f func() error) (err error) {
	guard.Run(f, func(failure error) { err = Redact(failure) })
	return err
}

// Redact wraps an error or panic of code that was given a value, such as a codec, a MarshalJSON method or a hook. Its
// text may quote that value, so the result names only types. The cause is available to errors.Is and errors.As.
// Redact returns nil for nil.
func Redact(err error) error {
	if err == nil {
		return nil
	}
	return &redactedError{err}
}

type redactedError struct{ cause error }

func (e *redactedError) Unwrap() error { return e.cause }

// Cause lets a developer print an error whose type is not exported.
func (e *redactedError) Cause() error { return e.cause }

func (e *redactedError) Error() string { return describeFailure(e.cause) }

// describeFailure returns no text of err, unless that is an Error.
func describeFailure(err error) string {
	switch err := err.(type) {
	case Error:
		return string(err)
	case *guard.PanicError:
		if cause, ok := err.Value.(runtime.Error); ok && strings.HasSuffix(cause.Error(), "nil pointer dereference") {
			return "panic: nil pointer dereference"
		}
		return fmt.Sprintf("panic with a %T, which is not shown because it may quote the value", err.Value)
	case *json.UnsupportedTypeError:
		return fmt.Sprintf("JSON cannot store the type %v", err.Type)
	case *json.UnsupportedValueError:
		return "JSON cannot store NaN or infinity, or the type has an unsupported map key or struct tag"
	case *json.UnmarshalTypeError:
		return fmt.Sprintf("a JSON value does not fit the type %v", err.Type)
	case *json.SyntaxError:
		return "the data is not valid JSON"
	case *json.MarshalerError:
		return fmt.Sprintf("marshaling a %v failed: %s", err.Type, describeFailure(err.Err))
	}
	return fmt.Sprintf("an error of type %T, which is not shown because it may quote the value", err)
}

// Error is an error of nearside's own codecs. It contains no part of a value, so Redact keeps its text.
type Error string

func (e Error) Error() string { return string(e) }
