// Package write tests writes, transactions, and the invalidation of keys, tags and whole caches.
package write

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/suite"
)

func TestMain(m *testing.M) { suite.Main(m) }
