-- Reads the state of a lock.
-- KEYS     see prelude.lua; KEYS[3] is written by external_fence.lua
-- Returns  {outcome, fence, remaining ms, the time, the owner and the fence from Options.FenceSource}
local t = now()
local function external(fence)
  return ' ' .. (string.match(redis.call('GET', KEYS[3]) or '', '^' .. digits(fence) .. ' (%d+)$') or '0')
end
local stored = redis.pcall('GET', KEYS[1])
if not stored then
  local fence = last(t)
  return {'missing', fence, 0, t, external(fence)}
end
local owner, fence = read(stored)
if not owner then return redis.error_reply('ERR the key holds a value that is not a lock') end
return {'busy', fence, redis.call('PTTL', KEYS[1]), t, owner .. external(fence)}
