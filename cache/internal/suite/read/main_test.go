// Package read tests reads, consistency levels, missing rows, TTLs, refreshes and stale values.
package read

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/suite"
)

func TestMain(m *testing.M) { suite.Main(m) }
