package retry

import (
	"math/rand/v2"
	"time"
)

// Random returns the numbers in [0, 1) for all jitter. A simulation must replace it to be repeatable.
var Random = rand.Float64

// Shorten returns d minus a random part of at most the given fraction.
func Shorten(d time.Duration, fraction float64) time.Duration {
	return d - time.Duration(Random()*fraction*float64(d))
}
