package store

import (
	_ "embed"

	"github.com/go-nearside/nearside/internal/merge"
	"github.com/go-nearside/nearside/internal/transport"
)

//go:embed lua/prelude.lua
var preludeLua string

// PreludeLua has the functions that the scripts share.
var PreludeLua = merge.Lua + preludeLua

//go:embed lua/compact.lua
var CompactLua string

// HistoryLua follows the prelude in the scripts that use the history of a primary.
//
//go:embed lua/history.lua
var HistoryLua string

//go:embed lua/record.lua
var recordLua string

//go:embed lua/remove.lua
var removeLua string

//go:embed lua/lease.lua
var leaseLua string

//go:embed lua/fill.lua
var FillLua string

//go:embed lua/fill_timed.lua
var FillTimedLua string

//go:embed lua/swap.lua
var swapLua string

//go:embed lua/delete.lua
var DeleteLua string

//go:embed lua/read.lua
var readLua string

//go:embed lua/renew.lua
var renewLua string

//go:embed lua/epoch.lua
var epochLua string

//go:embed lua/epoch_copy.lua
var epochCopyLua string

//go:embed lua/discard.lua
var discardLua string

//go:embed lua/persist.lua
var persistLua string

//go:embed lua/tags.lua
var tagsLua string

//go:embed lua/release.lua
var releaseLua string

// The lease, fill and swap scripts are not repeatable, because a second run would mistake the first for another process.
var (
	leaseScript     = transport.NewScript("lease", PreludeLua+CompactLua+leaseLua)
	fillScript      = transport.NewScript("fill", FillLua)
	fillTimedScript = transport.NewScript("fill, timed", PreludeLua+CompactLua+FillTimedLua)
	swapScript      = transport.NewScript("swap", PreludeLua+CompactLua+HistoryLua+swapLua)
	readScript      = transport.NewScript("read", readLua).Repeatable()
	deleteScript    = transport.NewScript("delete", PreludeLua+DeleteLua).Repeatable()
	removeScript    = transport.NewScript("delete", PreludeLua+HistoryLua+removeLua).Repeatable()
	recordScript    = transport.NewScript("record", PreludeLua+HistoryLua+recordLua).Repeatable()
	renewScript     = transport.NewScript("renew", PreludeLua+renewLua).Repeatable()
	epochScript     = transport.NewScript("epoch", PreludeLua+HistoryLua+epochLua).Repeatable()
	epochCopyScript = transport.NewScript("epoch copy", PreludeLua+epochCopyLua).Repeatable()
	discardScript   = transport.NewScript("discard", PreludeLua+discardLua).Repeatable()
	persistScript   = transport.NewScript("persist", persistLua).Repeatable()
	tagsScript      = transport.NewScript("tags", PreludeLua+tagsLua).Repeatable()
	releaseScript   = transport.NewScript("release", PreludeLua+releaseLua).Repeatable()
)
