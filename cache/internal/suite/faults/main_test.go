// Package faults tests Redis outages, a failing bus, paused processes and Close.
package faults

import (
	"os"
	"testing"

	"github.com/go-nearside/nearside/cache/internal/suite"
)

func TestMain(m *testing.M) {
	if role := os.Getenv(roleVariable); role != "" {
		os.Exit(play(role))
	}
	suite.Main(m)
}
