-- Stores a copy of a cache's epoch, unless there is a higher one. Either way, it removes a TTL; see persistEpoch.
-- KEYS[1]  the key of the copy
-- ARGV     1 the epoch
-- Returns  {1, time}
local t = now()
local current = redis.pcall('GET', KEYS[1])
if type(current) ~= 'string' or (tonumber(current) or 0) < tonumber(ARGV[1]) then
  redis.call('SET', KEYS[1], ARGV[1])
elseif redis.pcall('PTTL', KEYS[1]) ~= -1 then
  redis.call('SET', KEYS[1], current)
end
return {1, t}
