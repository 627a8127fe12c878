package rollback

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/dev/luatest"
)

func TestScripts_UseOnlyDefinedNames(t *testing.T) {
	luatest.CheckNames(t, "marks.lua", marksLibrary.Link(marksLua))
	luatest.CheckNames(t, "stamps.lua", marksLibrary.Link(stampsLua))
	luatest.CheckNames(t, "records.lua", store.Library.Link(recordsLua))
}
