package redistest

import (
	"errors"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// FailureCounter is a go-redis Limiter, as applications use for a circuit breaker.
type FailureCounter struct{ failures atomic.Int64 }

// Allow admits every command.
func (*FailureCounter) Allow() error { return nil }

// ReportResult counts an error, unless it is a reply of the server.
func (c *FailureCounter) ReportResult(err error) {
	if _, reply := errors.AsType[redis.Error](err); err != nil && !reply {
		c.failures.Add(1)
	}
}

// Failures returns the number of errors that were counted.
func (c *FailureCounter) Failures() int64 { return c.failures.Load() }
