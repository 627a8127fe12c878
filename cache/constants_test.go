package cache_test

import (
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/keys"
)

// The exported constants are literals, so that go doc shows their values.
func TestConstants_EqualTheEnforcedLimits(t *testing.T) {
	exported := [...]int{cache.MaxKeyBytes, cache.MaxTags, cache.MaxDependencies}
	enforced := [...]int{keys.MaxBytes, entry.MaxTags, tracking.MaxDependencies}
	if exported != enforced {
		t.Errorf("exported %v, enforced %v", exported, enforced)
	}
}
