-- Reads the state of a lock.
-- Returns  {outcome, fence, remaining ms, the time, the owner and the fence from Options.FenceSource}
local externalKey = KEYS[3] -- written by external_fence.lua

local t = now()
local function external(fence)
  return ' ' .. (string.match(redis.call('GET', externalKey) or '', '^' .. digits(fence) .. ' (%d+)$') or '0')
end
local stored = redis.pcall('GET', lockKey)
if not stored then
  local fence = last(t)
  return {'missing', fence, 0, t, external(fence)}
end
local owner, fence = read(stored)
if not owner then return redis.error_reply('ERR the key holds a value that is not a lock') end
return {'busy', fence, redis.call('PTTL', lockKey), t, owner .. external(fence)}
