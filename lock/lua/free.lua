-- Removes a lock if it has one of the given owners or is not a valid lock, and notifies its waiters.
-- Returns  {'missing', 0, 1 if a key was removed, the time}
local channel, message = ARGV[1], ARGV[2]
local owners = ARGV[3] -- separated by spaces

local t = now()
local owner, held = read(redis.pcall('GET', lockKey) or '')
if owner and not string.find(owners, owner, 1, true) then return {'missing', 0, 0, t} end
local removed = redis.call('DEL', lockKey)
local fence, previous = last(t)
redis.pcall('SET', fenceKey, digits(math.max(fence, held)) .. ' ' .. (owner or previous or '0') .. ' ' .. digits(t), 'PX', digits(late / 1000))
redis.pcall('PUBLISH', channel, message)
return {'missing', 0, removed, t}
