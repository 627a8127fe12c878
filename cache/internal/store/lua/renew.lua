-- Extends a lease if the caller still holds it.
-- Returns  {1 extended or 0 lost, time}
local key = KEYS[1]
local token = ARGV[1]
local ttlMillis = ARGV[2] -- of the lease

local t = now()
if not holdsLease(key, token) then return {0, t} end
local ttl = tonumber(ttlMillis)
redis.call('SETRANGE', key, LEASE_EXPIRY.offset, write64(t + ttl * 1000))
if redis.call('PTTL', key) < ttl then redis.call('PEXPIRE', key, ttlMillis) end
return {1, t}
