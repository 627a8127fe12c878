-- Deletes one key of an authoritative cache, and publishes the invalidation.
-- KEYS[1]  the key
-- ARGV     1 the bus channel  2 the message  3 the history; see openHistory  4 '1' if the values grant access
--          5 'first', 'retry' or 'replay'  6 the time after which the caller of a first attempt has given up, or else the cutoff
--          7 the ids of the values that a replay deletes regardless of their time; see cutoff.go
--          8 '1' to write even if the key is absent, so that a following WAIT covers an earlier delete  9 the kind of the change
--          10 for a replay, its cutoff on the clock of the server that made the change
-- Returns  see report and withUnrecorded; the outcome is 1, or 0 if the command is late
local route, message, historyKey, grants = ARGV[1], ARGV[2], ARGV[3], ARGV[4] == '1'
local attempt, limit, ids, mustWrite, kind = ARGV[5], tonumber(ARGV[6]), ARGV[7], ARGV[8] == '1', ARGV[9]
local token = tonumber(ARGV[10])
local t = now()
if attempt == 'first' and t > limit then return report(0, t, route, message, NOTHING_REMOVED, 0) end

local history = openHistory(historyKey, t)
local id = writtenAt(header(KEYS[1]))

-- A value from another clock cannot be ordered against the call. If it grants access, deleting it is the safe choice.
local function retrySpares()
  local unordered = history and id <= read64(history, INHERITED)
  return id > limit and not (grants and unordered)
end

-- If the data has the change that the cutoff refers to, any other value is a later one, whatever its time. The cutoff of a write
-- precedes its token by a microsecond.
local function replaySpares()
  if id == 0 or string.find(ids, write64(id), 1, true) then return false end
  if id > limit then return true end
  local tokens = history and readTokens(historyKey) or ''
  return string.find(tokens, write64(token), 1, true) or string.find(tokens, write64(token + 1), 1, true)
end

local spared = attempt == 'retry' and retrySpares() or attempt == 'replay' and replaySpares()
local deleted = not spared and redis.call('UNLINK', KEYS[1]) > 0
if mustWrite then
  redis.call('SET', KEYS[1], '')
  redis.call('UNLINK', KEYS[1])
end

local cutoff = attempt == 'first' and t or limit
if history and attempt == 'retry' then history = addToken(historyKey, history, 'stored', cutoff) end -- by which a replay looks for it
local changed = deleted or attempt ~= 'replay' -- the data that a failover restores may have a key that is absent now
local unrecorded = changed and record(historyKey, history, kind, t)
return withUnrecorded(report(1, t, route, message, cutoff, spared and 0 or id), unrecorded, t)
