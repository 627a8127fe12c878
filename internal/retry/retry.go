// Package retry provides the cancellable waits used by retry loops and periodic work. Each takes a
// done channel, such as ctx.Done().
package retry

import (
	"iter"
	"time"
)

// Sleep waits for d. It reports false if done is closed first.
func Sleep(done <-chan struct{}, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-done:
		return false
	}
}

// Stopped reports whether done is closed. A loop must check that after a select, which chooses at random if its ticker
// is ready too. That is always the case when the work takes longer than the interval.
func Stopped(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// Every yields once per interval until done is closed.
func Every(done <-chan struct{}, interval time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case now := <-ticker.C:
				if Stopped(done) || !yield(now) {
					return
				}
			case <-done:
				return
			}
		}
	}
}

// Backoff produces delays that double from Min to Max. Each is shortened by up to a quarter at
// random, so that instances do not retry in lockstep.
type Backoff struct {
	Min, Max time.Duration

	last time.Duration
}

// Next returns the next delay.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(b.Min, 2*b.last), b.Max)
	return Shorten(b.last, 0.25)
}

// Sleep waits for the next delay. It reports false if done is closed first.
func (b *Backoff) Sleep(done <-chan struct{}) bool { return Sleep(done, b.Next()) }

// Reset restarts the sequence at Min.
func (b *Backoff) Reset() { b.last = 0 }
