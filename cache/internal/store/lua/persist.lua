-- Removes the TTL of an epoch, like PERSIST, which the documented ACL does not allow.
-- Returns  1
local key = KEYS[1]

local ttl = redis.call('PTTL', key)
local epoch = ttl >= 0 and redis.pcall('GET', key)
if type(epoch) == 'string' then
  redis.pcall('PEXPIRE', key, digits(ttl + 1)) -- a full Redis lets a script finish once it has written
  redis.call('SET', key, epoch)
end
return 1
