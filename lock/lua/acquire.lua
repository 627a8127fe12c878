-- Acquires a lock, at most once per owner.
-- KEYS     see prelude.lua
-- ARGV     1 the owner  2 the TTL, ms  3 '1' if the caller will wait  4 for Redlock, the uptime needed to vote, ms; otherwise ''
--          5 a server time before the command was sent
-- Returns  {'held', fence, uptime in ms for Redlock, the time}, {'busy', fence, remaining ms, the time, the holder's TTL}, or another outcome
local t = now()
local function uptime() -- a lower bound, or -1 if the caller has to check it
  if ARGV[4] == '' then return 0 end
  local info = redis.pcall('INFO', 'server')
  return type(info) == 'string' and (string.match(info, 'uptime_in_seconds:(%d+)') - 1) * 1000 or -1
end
local stored = redis.pcall('GET', KEYS[1])
if stored then
  local owner, fence, ttl, state = read(stored)
  if not owner then return redis.error_reply('ERR the key holds a value that is not a lock') end
  if owner == ARGV[1] then -- the same call was sent twice
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
    return {'held', fence, uptime(), t}
  end
  local left = redis.call('PTTL', KEYS[1])
  if left < 0 or left > ttl then -- the key lost its TTL, or the clock was set back
    left = ttl
    redis.call('PEXPIRE', KEYS[1], digits(ttl))
  end
  if ARGV[3] == '1' and state == 'held' then -- if Redis is full, this fails and waiters fall back to polling
    redis.pcall('SET', KEYS[1], format(owner, fence, ttl, 'awaited'), 'KEEPTTL')
  end
  rejectInTransit(t) -- the caller may give up while a copy of this command is delayed
  return {'busy', fence, left, t, digits(ttl)}
end
-- A delayed copy must not take the lock. A caller that is still waiting retries with the time of this reply.
local fence, owner, at = last(t)
if owner == ARGV[1] then return {'ended', fence, 0, t} end
local sent = tonumber(ARGV[5])
if sent > t or t - sent >= late or at >= sent then return {'late', fence, 0, t} end
local up = uptime()
if ARGV[4] ~= '' and up ~= -1 and up <= tonumber(ARGV[4]) then return {'restarted', rejectInTransit(t), 0, t} end
-- The floor is raised a second ahead, so that few acquisitions have to write it.
fence = math.max(fence + 1, t)
local floor = tonumber(redis.call('GET', KEYS[3]) or 0) or 0
if floor > t + 1000000 then -- the clock was set back
  fence = math.max(fence, floor + 1)
  redis.call('SET', KEYS[3], digits(fence), 'PX', digits(hour))
elseif floor < t + 500000 then
  redis.call('SET', KEYS[3], digits(t + 1000000), 'PX', digits(hour))
end
remember(fence, ARGV[1], t, ARGV[2])
redis.call('SET', KEYS[1], format(ARGV[1], fence, ARGV[2], 'held'), 'PX', ARGV[2])
return {'held', fence, up, t}
