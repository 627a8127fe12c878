package retry

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
)

var jitterSource atomic.Pointer[func() float64]

// Shorten returns d minus a random part of at most the given fraction.
func Shorten(d time.Duration, fraction float64) time.Duration {
	random := rand.Float64
	if source := jitterSource.Load(); source != nil {
		random = *source
	}
	return d - time.Duration(random()*fraction*float64(d))
}

// SetJitter makes Shorten take its numbers in [0, 1) from source until restore is called, so that a simulation
// can be replayed.
func SetJitter(source func() float64) (restore func()) {
	previous := jitterSource.Swap(&source)
	return func() { jitterSource.Store(previous) }
}
