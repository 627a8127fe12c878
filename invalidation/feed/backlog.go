package feed

import (
	"slices"
	"time"
)

// Backlog computes [Progress].Lag from periodic samples of the end of a source's log, where P is a position
// in that log. It notices changes that the source cannot even receive. Keep it in the [Source], so that the
// lag survives reconnects.
//
// The zero value is ready to use. It is not safe for concurrent use.
//
// For authors of sources.
type Backlog[P any] struct {
	samples []sample[P] // not processed yet, oldest first
	current time.Time
}

type sample[P any] struct {
	end P
	at  time.Time
}

// maxSamples bounds the samples. At the limit, every second one is dropped, which can only overstate the lag.
const maxSamples = 128

// Observe records the current end of the log, and returns an upper bound for the age of the oldest
// unprocessed change. Changes that precede the first sample are dated at that sample.
//
// processed reports whether all changes up to a position have been invalidated. A processed sample covers
// all earlier ones, so positions from a replaced log need not be comparable.
func (b *Backlog[P]) Observe(end P, processed func(P) bool) time.Duration {
	now := time.Now()
	b.samples = append(b.samples, sample[P]{end, now})
	for i, s := range slices.Backward(b.samples) {
		if processed(s.end) {
			b.current = s.at
			b.samples = slices.Delete(b.samples, 0, i+1)
			break
		}
	}
	if len(b.samples) == maxSamples {
		for i := range maxSamples / 2 {
			b.samples[i] = b.samples[2*i]
		}
		b.samples = slices.Delete(b.samples, maxSamples/2, maxSamples)
	}
	switch {
	case len(b.samples) == 0:
		return 0
	case b.current.IsZero():
		return now.Sub(b.samples[0].at)
	}
	return now.Sub(b.current)
}

// CaughtUp reports whether all changes from before t have been processed.
func (b *Backlog[P]) CaughtUp(t time.Time) bool { return !b.current.IsZero() && !b.current.Before(t) }
