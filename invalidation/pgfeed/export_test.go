package pgfeed

import "time"

// SetStarted overrides the start time of this process until the returned function is called.
func SetStarted(at time.Time) (back func()) {
	before := started
	started = at.UnixMilli()
	return func() { started = before }
}
