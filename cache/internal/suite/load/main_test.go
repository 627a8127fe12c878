// Package load tests leases, hedging, nested loaders, panics and the load limit.
package load

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/suite"
)

func TestMain(m *testing.M) { suite.Main(m) }
