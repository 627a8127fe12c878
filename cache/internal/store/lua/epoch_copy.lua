-- Stores a copy of a cache's epoch, unless there is a higher one, and extends its expiry.
-- KEYS[1]  the key of the copy
-- ARGV     1 the epoch  2 its TTL in ms, or '' if it must not expire
-- Returns  {1, time}
local t = now()
local current = redis.pcall('GET', KEYS[1])
local expiry = ARGV[2] == '' and {} or not current and {'PX', ARGV[2]} or {'KEEPTTL'}
if type(current) ~= 'string' or (tonumber(current) or 0) < tonumber(ARGV[1]) then redis.call('SET', KEYS[1], ARGV[1], unpack(expiry)) end
if current and ARGV[2] ~= '' then redis.pcall('PEXPIRE', KEYS[1], ARGV[2], 'GT') end
return {1, t}
