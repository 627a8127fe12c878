-- Returns the epoch of a cache. Starts a new one if there is none, or to invalidate all keys.
-- KEYS[1]  the epoch key
-- ARGV     1 'read', 'all' (invalidate everything) or 'restore' (undo a failover's loss of the highest epoch)  2 the highest epoch that the caller knows of
--          3 channel of the bus, or ''  4 the message  5 '1' if a missing epoch must not invalidate anything; see redis_floor.go
--          6 the history; see openHistory  7 the kind of the change, if it invalidates values
-- Returns  see report and withUnrecorded; the outcome is the epoch, or 0 if Redis is too full to hold one: then none is stored. In place of the id is 1 if
--          there was no epoch.
local t = now()
local mode, seen, passive = ARGV[1], tonumber(ARGV[2]), ARGV[5] == '1'
local current = redis.pcall('GET', KEYS[1])
if type(current) == 'table' then
  if not string.find(current.err, 'WRONGTYPE', 1, true) then return current end
  current = ''
end
local absent = not current
current = current and #current <= 16 and string.find(current, '^[1-9]%d*$') and tonumber(current)
if current and current > 2^53 then current = nil end
if mode == 'read' and current then return {current, t, ''} end

local epoch = math.max((current or 0) + 1, seen + 1, t)
-- A multiple of 256 means that no earlier InvalidateAll is known, so format 1 entries, which have no epoch, are valid.
local unknown = passive and seen <= 256 or mode == 'read' and absent and seen == 0
if mode ~= 'all' and (current or passive and not unknown) then
  epoch = math.max(current or 0, seen)
elseif mode ~= 'all' and unknown then
  epoch = epoch + 256 - epoch % 256
elseif epoch % 256 == 0 then
  epoch = epoch + 1
end

local text = string.format('%.0f', epoch)
local set = epoch ~= current and redis.pcall('SET', KEYS[1], text)
if type(set) == 'table' and set.err then
  if not string.find(set.err, 'OOM', 1, true) then return set end
  redis.call('UNLINK', KEYS[1])
  if passive then
    redis.call('SET', KEYS[1], text) -- a full Redis lets a script finish once it has written
  else
    epoch = 0
  end
end
local invalidates = epoch ~= current and epoch % 256 ~= 0
local unrecorded = invalidates and record(ARGV[6], openHistory(ARGV[6], t), ARGV[7], t)
local reply = report(epoch, t, ARGV[3], ARGV[4], epoch)
reply[4] = absent and 1 or 0
return withUnrecorded(reply, unrecorded, t)
