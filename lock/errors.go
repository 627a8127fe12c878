package lock

import (
	"errors"
	"fmt"

	"github.com/go-nearside/nearside/internal/option"
)

var (
	// ErrBusy means that another owner holds the lock.
	ErrBusy = errors.New("another owner holds the lock")

	// ErrLost means that a lock was lost before it was released. A *LostError gives the reason.
	ErrLost = errors.New("the lock was lost")

	// ErrReleased means that the lease was released.
	ErrReleased = errors.New("the lock was released")

	// ErrUnknown means that Redis did not reply in time, so the call may have taken effect. Any lock that
	// it acquired is released in the background. A refused connection can also cause it, because go-redis
	// retries the dial.
	ErrUnknown = errors.New("no reply from Redis: outcome unknown")

	// ErrUnavailable means that the call had no effect because Redis rejected it or never received it.
	ErrUnavailable = errors.New("operation not applied: Redis unavailable")

	// ErrNested means that a call would deadlock because its context already holds the lock or runs the
	// flight. Locks are not reentrant.
	ErrNested = errors.New("already held by this context (locks are not reentrant)")

	// ErrClosed means that the Locker is closed.
	ErrClosed = errors.New("the locker is closed")
)

// errFenceSource marks the errors of Options.FenceSource.
var errFenceSource = errors.New("Options.FenceSource failed")

// ConfigError describes an invalid option or argument and how to correct it. Find it with errors.As, as a *ConfigError.
// Its fields are:
//
//	Field  string // the name of the option or argument
//	Value  any    // its invalid value
//	Remedy string // what would be valid
type ConfigError = option.Error

// Reason is the cause of a lost lock.
type Reason string

// The reasons.
const (
	// ReasonExpired means that no renewal was confirmed within the TTL.
	ReasonExpired Reason = "expired"
	// ReasonTaken means that another owner holds the lock.
	ReasonTaken Reason = "taken"
	// ReasonMissing means that the key was deleted, evicted or lost in a restart or failover.
	ReasonMissing Reason = "missing"
)

// LostError is an ErrLost with its reason.
type LostError struct {
	Name   string
	Reason Reason
}

func (e *LostError) Error() string { return fmt.Sprintf("lock: %q was lost: %s", e.Name, e.Reason) }

// Is makes errors.Is(err, ErrLost) true.
func (e *LostError) Is(target error) bool { return target == ErrLost }

// opError wraps the error of an operation once, with the operation and the name.
func opError(op, name string, err error) error {
	return fmt.Errorf("lock: %s %s: %w", op, option.Quote(name), err)
}
