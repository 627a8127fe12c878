package cache_test

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/suite"
)

func TestMain(m *testing.M) { suite.Main(m) }
