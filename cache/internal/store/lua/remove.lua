-- Deletes one key of an authoritative cache, and publishes the invalidation.
-- Returns  see report and withUnrecorded; the outcome is 1, or 0 if the command is late
local key = KEYS[1]
local route, message = ARGV[1], ARGV[2]
local historyKey = ARGV[3] -- see openHistory
local grants = ARGV[4] == '1' -- the values grant access
local attempt = ARGV[5] -- FIRST_ATTEMPT, RETRY or REPLAY
local limit = tonumber(ARGV[6]) -- the time after which the caller of a first attempt has given up, or else the cutoff
local ids = ARGV[7] -- of the values that a replay deletes regardless of their time; see cutoff.go
local mustWrite = ARGV[8] == '1' -- even if the key is absent, so that a following WAIT covers an earlier delete
local changeKind = ARGV[9]
local token = tonumber(ARGV[10]) -- for a replay, its cutoff on the clock of the server that made the change

local t = now()
if attempt == FIRST_ATTEMPT and t > limit then return report(0, t, route, message, NOTHING_REMOVED, 0) end

local history = openHistory(historyKey, t)
local id = writtenAt(readHeader(key))

local spared = false
if attempt == RETRY then
  -- A value from another clock cannot be ordered against the call. If it grants access, deleting it is the safe choice.
  local unordered = history and id <= read64(history, INHERITED)
  spared = id > limit and not (grants and unordered)
elseif attempt == REPLAY and id ~= 0 and not string.find(ids, write64(id), 1, true) then
  -- If the data has the change that the cutoff refers to, any other value is a later one, whatever its time. The cutoff of a write
  -- precedes its token by a microsecond.
  local tokens = id <= limit and history and readTokens(historyKey) or ''
  spared = id > limit or string.find(tokens, write64(token), 1, true) or string.find(tokens, write64(token + 1), 1, true)
end

local deleted = not spared and redis.call('UNLINK', key) > 0
if mustWrite then
  redis.call('SET', key, '')
  redis.call('UNLINK', key)
end

local cutoff = attempt == FIRST_ATTEMPT and t or limit
if history and attempt == RETRY then history = addToken(historyKey, history, CHANGE_STORED, cutoff) end -- by which a replay looks for it
local changed = deleted or attempt ~= REPLAY -- the data that a failover restores may have a key that is absent now
local unrecorded = changed and record(historyKey, history, changeKind, t)
return withUnrecorded(report(1, t, route, message, cutoff, spared and 0 or id), unrecorded, t)
