package lock

import (
	"testing"

	"github.com/go-nearside/nearside/internal/dev/luatest"
)

func TestScripts_UseOnlyDefinedNames(t *testing.T) {
	luatest.CheckNames(t, "acquire.lua", preludeLua+acquireLua)
	luatest.CheckNames(t, "renew.lua", preludeLua+renewLua)
	luatest.CheckNames(t, "release.lua", preludeLua+releaseLua)
	luatest.CheckNames(t, "look.lua", preludeLua+lookLua)
	luatest.CheckNames(t, "free.lua", preludeLua+freeLua)
	luatest.CheckNames(t, "job.lua", preludeLua+jobLua)
	luatest.CheckNames(t, "external_fence.lua", preludeLua+externalFenceLua)
}
