// Package operate tests Check, permissions, telemetry, modes and audits.
package operate

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/suite"
)

func TestMain(m *testing.M) { suite.Main(m) }
