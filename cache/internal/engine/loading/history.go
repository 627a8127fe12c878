package loading

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"
)

// History decides from past loads when a load counts as slow. Concurrent updates may be lost.
type History struct {
	average   atomic.Int64 // of successful loads in nanoseconds, exponentially weighted
	abandoned atomic.Bool  // the callers of the last load left before it ended
}

func (h *History) observe(d time.Duration) {
	old := cmp.Or(h.average.Load(), int64(d))
	h.average.Store(old + (int64(d)-old)/8)
}

const (
	minHedgeDelay = 500 * time.Millisecond
	maxHedgeDelay = 1500 * time.Millisecond
	// minSlowLoad is the shortest time after which a canceled load counts as evidence of a slow source.
	minSlowLoad = 100 * time.Millisecond
)

// HedgeDelay is how long another process's load may take before one waiter repeats it. The delay exceeds
// maxHedgeDelay only if loads are known to be slow, which would otherwise all run twice.
func (h *History) HedgeDelay() time.Duration {
	average := time.Duration(h.average.Load())
	if average == 0 {
		return maxHedgeDelay
	}
	return min(max(minHedgeDelay, 10*average), max(maxHedgeDelay, average*3/2))
}

// AbandonedEarly records the end of a load, and reports whether all callers left before it had taken unusually long.
// Its failure says nothing about the source, so later callers must not be served stale values because of it. A second
// such load in a row does count, because callers with short deadlines never wait longer.
func (h *History) AbandonedEarly(ctx context.Context, took time.Duration, err error) bool {
	if err == nil {
		if h.abandoned.Load() { // most loads need not write to shared memory
			h.abandoned.Store(false)
		}
		return false
	}
	if ctx.Err() == nil {
		return false
	}

	again := h.abandoned.Swap(true)
	slow := took >= max(minSlowLoad, 2*time.Duration(h.average.Load()))
	return !again && !slow
}
