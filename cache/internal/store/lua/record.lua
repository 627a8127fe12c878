-- Records a change that another script could not; see redis_history.go.
-- Returns  1
local key = KEYS[1] -- of the history
local changeKind = ARGV[1]
local token = tonumber(ARGV[2]) -- nil for a new one

local t = now()
allowWritesWhenFull(key .. ':none')
local history = readHistory(key) or createHistory(key, t)
local unrecorded = record(key, history and observe(history, t, runID()), changeKind, token or t)
if unrecorded then redis.call('UNLINK', key) end -- its successor has new tokens, which stand for this change too
return 1
