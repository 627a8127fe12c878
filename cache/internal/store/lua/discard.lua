-- Records and announces that the loaded entries of a cache are discarded; see redis_discard.go.
-- KEYS[1]  the key of the record
-- ARGV     1 the time up to which they were loaded  2 the TTL of the record, ms  3 channel of the bus, or ''  4 the message
-- Returns  1
local stored = tonumber(redis.pcall('GET', KEYS[1])) or 0
local superseded = stored > tonumber(ARGV[1]) and stored <= now()
if superseded then return 1 end

redis.call('UNLINK', KEYS[1]) -- a full Redis lets a script finish once it has written
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
if ARGV[3] ~= '' then redis.pcall('PUBLISH', ARGV[3], ARGV[4]) end
return 1
