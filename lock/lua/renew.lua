-- Resets a lock's TTL and optionally raises its fence. It never creates the lock.
-- KEYS see prelude.lua
-- ARGV 1 the owner  2 the TTL, ms  3 the minimum fence
-- Returns {outcome, fence, 0, the time}
local t = now()
local stored = redis.pcall('GET', KEYS[1])
if not stored then return {'missing', 0, 0, t} end
local owner, fence, ttl, state = read(stored)
if owner ~= ARGV[1] then return {'taken', fence, 0, t} end
local least = tonumber(ARGV[3])
if fence < least then
  fence = least
  redis.call('SET', KEYS[1], format(owner, fence, ttl, state), 'KEEPTTL')
  remember(fence, owner, t, ARGV[2])
  if (tonumber(redis.call('GET', KEYS[3]) or 0) or 0) < fence then redis.call('SET', KEYS[3], digits(fence), 'PX', digits(hour)) end
end
redis.call('PEXPIRE', KEYS[1], ARGV[2])
redis.call('PEXPIRE', KEYS[2], digits(late / 1000 + ARGV[2]))
return {'held', fence, 0, t}
