package base

import (
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

// A deadline is a time on the client's clock, or 0 for none.

// maxDeadline keeps sums of times from overflowing.
const maxDeadline = 100 * 365 * 24 * time.Hour

// Deadline converts a time to the client's clock. It returns 0 only for the zero time.
func (c *Cache) Deadline(t time.Time) servertime.Client {
	if t.IsZero() {
		return 0
	}
	deadline := c.Now().Add(max(-maxDeadline, min(time.Until(t), maxDeadline)))
	if deadline == 0 {
		return -1
	}
	return deadline
}

// HasPassed reports whether there is a deadline and it has passed.
func (c *Cache) HasPassed(deadline servertime.Client) bool {
	return deadline != 0 && deadline <= c.Now()
}

// Earlier returns the earlier of two deadlines.
func Earlier(a, b servertime.Client) servertime.Client {
	switch {
	case a == 0:
		return b
	case b == 0:
		return a
	}
	return min(a, b)
}
