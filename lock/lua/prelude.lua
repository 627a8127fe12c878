-- Precedes each script. A script names its further keys itself.
local lockKey = KEYS[1] -- owner, fence, TTL and state ('held', or 'awaited' if it has waiters)
local fenceKey = KEYS[2] -- the fence record: the last fence, the last owner, and a time. An acquire sent before that time is rejected as late.

-- Times are microseconds of the server's clock.
local late, hour = 10000000, 3600000

local time, timeText
local function now()
  local t = redis.call('TIME')
  time, timeText = t[1] * 1000000 + t[2], t[1] .. string.sub('00000' .. t[2], -6)
  return time
end

-- Lua's own conversion keeps only 14 digits, %d overflows on a 32-bit server, and %.0f is slow.
local function digits(n)
  if n == time then return timeText end
  n = n + 0
  return string.format(n < 2147483648 and '%d' or '%.0f', n)
end

local function format(owner, fence, ttl, state)
  return owner .. ' ' .. digits(fence) .. ' ' .. digits(ttl) .. ' ' .. state
end

-- Parses the result of redis.pcall('GET', lockKey). A value that is not a lock has no owner.
local function read(stored)
  if type(stored) == 'table' then
    if not string.find(stored.err, 'WRONGTYPE', 1, true) then error(stored) end
    return nil, 0
  end
  local owner, fence, ttl, state = string.match(stored, '^(%x+) (%d+) (%d+) (%l+)$')
  return owner, tonumber(fence or 0), tonumber(ttl), state
end

-- Returns the last fence, its owner and the time of the record, or 0 if unknown. Records of v0.2.0
-- have no time, but their fence is a timestamp.
local function last(t)
  local fence, owner, at = string.match(redis.call('GET', fenceKey) or '', '^(%d+) (%x+) ?(%d*)$')
  fence = tonumber(fence or 0)
  at = tonumber(at or '') or fence
  if at > t then at = 0 end -- the clock was set back
  return fence, owner, at
end

-- Writes the fence record. ttl is the lock's TTL in ms.
local function remember(fence, owner, at, ttl)
  redis.call('SET', fenceKey, digits(fence) .. ' ' .. owner .. ' ' .. digits(at), 'PX', digits(late / 1000 + ttl))
end

-- Rejects every acquire that is still in transit, and any later one of the given owner. Returns the last fence.
local function rejectInTransit(t, owner)
  local fence, previous = last(t)
  local ttl = math.max(late / 1000, redis.call('PTTL', fenceKey))
  redis.pcall('SET', fenceKey, digits(fence) .. ' ' .. (owner or previous or '0') .. ' ' .. digits(t), 'PX', digits(ttl))
  return fence
end
