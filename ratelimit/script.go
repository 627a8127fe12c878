package ratelimit

import (
	_ "embed"

	"github.com/go-nearside/nearside/internal/lua"
	"github.com/go-nearside/nearside/internal/transport"
)

//go:embed lua/algorithm.lua
var algorithmLua string

//go:embed lua/bucket.lua
var bucketLua string

//go:embed lua/window.lua
var windowLua string

//go:embed lua/strict.lua
var strictLua string

//go:embed lua/calendar.lua
var calendarLua string

//go:embed lua/state.lua
var stateLua string

//go:embed lua/deadline.lua
var deadlineLua string

//go:embed lua/lookup.lua
var lookupLua string

//go:embed lua/decide.lua
var decideLua string

//go:embed lua/batch.lua
var batchLua string

// The modes of a request; see lua/batch.lua.
const (
	modePeek  = "peek"
	modeForce = "force"
)

var allowScript = transport.NewScript("allow", allowSource()).Mergeable()

// allowSource puts decide and all that it needs into a function. Most requests take the short way in lua/batch.lua, and must not
// pay for creating those.
func allowSource() string {
	constants := lua.Library{}.With(lua.Constants{
		Numbers: map[string]int64{"MAX_UNNAMED": maxUnnamed},
		Strings: map[string]string{
			"KIND_BUCKET":   kindBucket,
			"KIND_WINDOW":   kindWindow,
			"KIND_STRICT":   kindStrict,
			"KIND_CALENDAR": kindCalendar,
			"MODE_PEEK":     modePeek,
			"MODE_FORCE":    modeForce,
		},
	})
	general := constants.With(lua.Constants{}, algorithmLua, bucketLua, windowLua, strictLua, calendarLua, stateLua, deadlineLua, lookupLua, decideLua)
	return "local function newDecide(now)\n" + general.Link("return decide") + "\nend\n" + constants.Link(batchLua)
}
