package ratelimit

import (
	"testing"

	"github.com/go-nearside/nearside/internal/dev/luatest"
)

func TestScripts_UseOnlyDefinedNames(t *testing.T) {
	luatest.CheckNames(t, "the limiter's script", allowSource())
}
