package ratelimit

import (
	"errors"
	"fmt"

	"github.com/go-nearside/nearside/internal/option"
)

var (
	// ErrNeverFits means that a call's cost exceeds a limit's capacity, so waiting cannot help.
	ErrNeverFits = errors.New("the cost exceeds the limit's capacity")

	// ErrClosed means that the Limiter is closed.
	ErrClosed = errors.New("the limiter is closed")
)

// ConfigError describes an invalid option or argument and how to correct it. Find it with errors.As, as a *ConfigError.
// Its fields are:
//
//	Field  string // the name of the option or argument
//	Value  any    // its invalid value
//	Remedy string // what would be valid
type ConfigError = option.Error

func opError(op string, err error) error { return fmt.Errorf("ratelimit: %s: %w", op, err) }
