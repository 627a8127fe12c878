-- Records a change that another script could not; see redis_history.go.
-- KEYS[1]  the history
-- ARGV     1 the kind of the change  2 its token, or '' for a new one
-- Returns  1
local t = now()
redis.call('UNLINK', KEYS[1] .. ':none') -- a full Redis lets a script finish once it has written
local history = readHistory(KEYS[1]) or createHistory(KEYS[1], t)
local unrecorded = record(KEYS[1], history and observe(history, t, runID()), ARGV[1], tonumber(ARGV[2]) or t)
if unrecorded then redis.call('UNLINK', KEYS[1]) end -- its successor has new tokens, which stand for this change too
return 1
