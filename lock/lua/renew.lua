-- Resets a lock's TTL and optionally raises its fence. It never creates the lock.
-- Returns {outcome, fence, 0, the time}
local floorKey = KEYS[3] -- see acquire.lua
local caller = ARGV[1] -- the owner
local ttlMillis = ARGV[2]
local least = tonumber(ARGV[3]) -- the minimum fence

local t = now()
local stored = redis.pcall('GET', lockKey)
if not stored then return {'missing', 0, 0, t} end
local owner, fence, ttl, state = read(stored)
if owner ~= caller then return {'taken', fence, 0, t} end
if fence < least then
  fence = least
  redis.call('SET', lockKey, format(owner, fence, ttl, state), 'KEEPTTL')
  remember(fence, owner, t, ttlMillis)
  if (tonumber(redis.call('GET', floorKey) or 0) or 0) < fence then redis.call('SET', floorKey, digits(fence), 'PX', digits(hour)) end
end
redis.call('PEXPIRE', lockKey, ttlMillis)
redis.call('PEXPIRE', fenceKey, digits(late / 1000 + ttlMillis))
return {'held', fence, 0, t}
