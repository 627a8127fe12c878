-- Returns the epoch of a cache. Starts a new one if there is none, or to invalidate all keys.
-- Returns  see report and withUnrecorded; the outcome is the epoch, or 0 if Redis is too full to hold one: then none is stored.
--          In place of the id is 1 if there was no epoch.
local key = KEYS[1]
local mode = ARGV[1] -- EPOCH_READ, EPOCH_ADVANCE to invalidate everything, or EPOCH_RESTORE after a failover has lost the highest one
local seen = tonumber(ARGV[2]) -- the highest epoch that the caller knows of
local route, message = ARGV[3], ARGV[4]
local isFloor = ARGV[5] == '1' -- a missing epoch must not invalidate anything; see redis_epoch_floor.go
local historyKey = ARGV[6] -- see openHistory
local changeKind = ARGV[7] -- if the new epoch invalidates values

local t = now()
local stored = redis.pcall('GET', key)
if failed(stored) and not hasCode(stored, 'WRONGTYPE') then return stored end
local absent = not stored
local current = parseEpoch(stored)
if mode == EPOCH_READ and current then return {current, t, ''} end

local epoch = math.max((current or 0) + 1, seen + 1, t)
-- An initial epoch means that no earlier InvalidateAll is known, so format 1 entries, which have no epoch, are valid.
local knowsNone = isFloor and seen <= INITIAL_EPOCH_STEP or mode == EPOCH_READ and absent and seen == 0
if mode ~= EPOCH_ADVANCE and (current or isFloor and not knowsNone) then
  epoch = math.max(current or 0, seen)
elseif mode ~= EPOCH_ADVANCE and knowsNone then
  epoch = epoch + INITIAL_EPOCH_STEP - epoch % INITIAL_EPOCH_STEP
elseif isInitialEpoch(epoch) then
  epoch = epoch + 1
end

local set = epoch ~= current and redis.pcall('SET', key, digits(epoch))
if failed(set) then
  if not hasCode(set, 'OOM') then return set end
  allowWritesWhenFull(key) -- which also removes the previous epoch
  if isFloor then
    redis.call('SET', key, digits(epoch))
  else
    epoch = 0
  end
end
local invalidates = epoch ~= current and not isInitialEpoch(epoch)
local token = epoch == t + 1 and epoch or t -- processes know this change by its epoch, which may have skipped an initial one
local unrecorded = invalidates and record(historyKey, openHistory(historyKey, t), changeKind, token)
local reply = report(epoch, t, route, message, epoch)
reply[4] = absent and 1 or 0
return withUnrecorded(reply, unrecorded, token)
