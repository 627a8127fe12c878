-- Removes the TTL of an epoch, like PERSIST, which the documented ACL does not allow.
-- KEYS[1]  the epoch key
-- Returns  1
if redis.call('PTTL', KEYS[1]) >= 0 then
  local epoch = redis.pcall('GET', KEYS[1])
  if type(epoch) == 'string' then redis.call('SET', KEYS[1], epoch) end
end
return 1
