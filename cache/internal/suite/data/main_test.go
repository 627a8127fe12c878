// Package data tests keys, codecs, entry formats, indexes, dependencies, live objects and the local tier.
package data

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/suite"
)

func TestMain(m *testing.M) { suite.Main(m) }
