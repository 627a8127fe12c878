-- Releases a lock and notifies its waiters. If it overtakes the owner's acquire, that acquire is rejected.
-- A conditional DEL would cost Redis less, but a contended lock would then change hands one round trip later.
-- Returns  {outcome, fence, 0, the time or 0, any error of PUBLISH}
local resultKey = KEYS[3]
local caller = ARGV[1] -- the owner
local channel, message = ARGV[2], ARGV[3]
local result = ARGV[4] -- or ''
local resultMillis = ARGV[5] -- its TTL
local jobRecord = ARGV[6] -- for a job, the record that the result replaces; the result is then stored even if the lock was lost

local stored = redis.pcall('GET', lockKey)
local owner, fence, _, state = read(stored or '')
if jobRecord ~= '' then
  -- If Redis is full, the error leaves the lock held and the caller retries.
  local record = redis.call('GET', resultKey)
  if record == jobRecord or not record and owner == caller then redis.call('SET', resultKey, result, 'PX', resultMillis) end
end
if owner ~= caller then
  local t = now()
  if not stored then return {'missing', rejectInTransit(t, caller), 0, t} end
  rejectInTransit(t, caller) -- the holder may release before the acquire arrives
  return {'taken', fence, 0, t}
end
if result ~= '' and jobRecord == '' then redis.pcall('SET', resultKey, result, 'PX', resultMillis) end
redis.call('DEL', lockKey)
-- A retry of the acquire may still be in transit. The fence record rejects it, unless another release has changed its owner.
if not string.find(redis.call('GET', fenceKey) or '', owner, 1, true) then rejectInTransit(now(), owner) end
redis.call('PEXPIRE', fenceKey, digits(late / 1000))
local published = state == 'awaited' and redis.pcall('PUBLISH', channel, message)
return {'held', fence, 0, 0, type(published) == 'table' and published.err or ''}
