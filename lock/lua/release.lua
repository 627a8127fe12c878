-- Releases a lock and notifies its waiters. If it overtakes the owner's acquire, that acquire is rejected.
-- KEYS     see prelude.lua; KEYS[3] receives the result
-- ARGV     1 the owner  2 a channel  3 a message  4 the result, or ''  5 its TTL, ms
--          6 for a job, the record that the result replaces; the result is then stored even if the lock was lost
-- Returns  {outcome, fence, 0, the time or 0, any error of PUBLISH}
local stored = redis.pcall('GET', KEYS[1])
local owner, fence, _, state = read(stored or '')
if ARGV[6] ~= '' then
  -- If Redis is full, the error leaves the lock held and the caller retries.
  local record = redis.call('GET', KEYS[3])
  if record == ARGV[6] or not record and owner == ARGV[1] then redis.call('SET', KEYS[3], ARGV[4], 'PX', ARGV[5]) end
end
if owner ~= ARGV[1] then
  local t = now()
  if not stored then return {'missing', rejectInTransit(t, ARGV[1]), 0, t} end
  rejectInTransit(t, ARGV[1]) -- the holder may release before the acquire arrives
  return {'taken', fence, 0, t}
end
if ARGV[4] ~= '' and ARGV[6] == '' then redis.pcall('SET', KEYS[3], ARGV[4], 'PX', ARGV[5]) end
redis.call('DEL', KEYS[1])
-- A retry of the acquire may still be in transit. The fence record rejects it, unless another release has changed its owner.
if not string.find(redis.call('GET', KEYS[2]) or '', owner, 1, true) then rejectInTransit(now(), owner) end
redis.call('PEXPIRE', KEYS[2], digits(late / 1000))
local published = state == 'awaited' and redis.pcall('PUBLISH', ARGV[2], ARGV[3])
return {'held', fence, 0, 0, type(published) == 'table' and published.err or ''}
