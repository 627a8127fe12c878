-- Stores a copy of a cache's epoch, unless there is a higher one. Either way, it removes a TTL; see epochKeeper.persist.
-- Returns  {1, time}
local key = KEYS[1] -- of the copy
local epoch = ARGV[1]

local t = now()
local current = redis.pcall('GET', key)
if type(current) ~= 'string' or (tonumber(current) or 0) < tonumber(epoch) then
  redis.call('SET', key, epoch)
elseif redis.pcall('PTTL', key) ~= -1 then
  redis.call('SET', key, current)
end
return {1, t}
