-- Records the holder's fence from Options.FenceSource, next to the lock's own fence.
-- Returns  {outcome, 0, 0, the time}
local externalKey = KEYS[3]
local caller, externalFence = ARGV[1], ARGV[2]

local owner, fence, ttl = read(redis.pcall('GET', lockKey) or '')
if owner ~= caller then return {'missing', 0, 0, now()} end
redis.call('SET', externalKey, digits(fence) .. ' ' .. externalFence, 'PX', digits(late / 1000 + ttl))
return {'held', 0, 0, now()}
