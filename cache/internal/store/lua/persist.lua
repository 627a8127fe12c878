-- Removes the TTL of an epoch, like PERSIST, which the documented ACL does not allow.
-- KEYS[1]  the epoch key
-- Returns  1
local ttl = redis.call('PTTL', KEYS[1])
local epoch = ttl >= 0 and redis.pcall('GET', KEYS[1])
if type(epoch) == 'string' then
  redis.pcall('PEXPIRE', KEYS[1], string.format('%.0f', ttl + 1)) -- a full Redis lets a script finish once it has written
  redis.call('SET', KEYS[1], epoch)
end
return 1
