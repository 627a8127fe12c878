package redistest

import (
	"time"

	"github.com/go-nearside/nearside/internal/dev/testport"
)

// ShortenPatience bounds waits by d, until restore is called.
func ShortenPatience(d time.Duration) (restore func()) {
	long := patience
	patience = d
	return func() { patience = long }
}

// OfferPorts makes the next servers try these ports first, until restore is called.
func OfferPorts(ports ...int) (restore func()) {
	drawn := reservePort
	reservePort = func() (testport.Port, error) {
		if len(ports) == 0 {
			return drawn()
		}
		port := ports[0]
		ports = ports[1:]
		return testport.Port{Number: port}, nil
	}
	return func() { reservePort = drawn }
}
