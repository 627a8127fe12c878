package engine

import (
	"errors"
	"fmt"
	"time"

	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/internal/guard"
)

// Package cache exports and documents these errors.
var (
	ErrNotFound    = errors.New("cache: not found")
	ErrNotCached   = errors.New("cache: not cached")
	ErrCodec       = errors.New("cache: codec failed")
	ErrNotKept     = errors.New("cache: value was not stored")
	ErrNested      = errors.New("cache: loader requested a key that it is loading; read the row from the source")
	ErrUnavailable = errors.New("cache: Redis is unavailable, and the policy allows no fallback")
	ErrUnknown     = errors.New("cache: Redis did not reply, so the change may or may not have been applied")
	ErrClosed      = pending.ErrClosed
)

// possiblyAbsentError wraps a not-found error that is not known to concern the requested row. It is not cached,
// because the row may exist. It also rules out a stale value, because the row may have been deleted.
type possiblyAbsentError struct{ error }

func (e possiblyAbsentError) Unwrap() error { return e.error }

func possiblyAbsent(err error) bool {
	_, ok := err.(possiblyAbsentError)
	return ok
}

// absent reports whether a loader's error means that the row does not exist.
func absent(err error) bool {
	_, uncertain := errors.AsType[possiblyAbsentError](err)
	return errors.Is(err, ErrNotFound) && !uncertain && !isPanic(err)
}

func isPanic(err error) bool {
	_, ok := errors.AsType[*guard.PanicError](err)
	return ok
}

// loadTimeout is the error of a load that has exceeded Policy.LoadTimeout or lost all its callers.
type loadTimeout struct {
	after time.Duration
	cause error
}

func (e *loadTimeout) Error() string {
	return fmt.Sprintf("the loader timed out after %v, including the wait for a slot: %v", e.after, e.cause)
}

func (e *loadTimeout) Unwrap() error { return e.cause }
