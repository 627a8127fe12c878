package invalidation

import (
	"testing"

	"github.com/go-nearside/nearside/internal/dev/luatest"
	"github.com/go-nearside/nearside/internal/merge"
)

func TestScripts_UseOnlyDefinedNames(t *testing.T) {
	luatest.CheckNames(t, "beat.lua", merge.Library.Link(beatLua))
	luatest.CheckNames(t, "publish.lua", merge.Library.Link(publishLua))
}
