-- Records and announces that the loaded entries of a cache are discarded; see redis_discard.go.
-- KEYS[1]  the key of the record
-- ARGV     1 the time up to which they were loaded  2 how long an entry can live, microseconds  3 channel of the bus, or ''  4 the message
-- Returns  1
local t = now()
local before, life = tonumber(ARGV[1]), tonumber(ARGV[2])
local left = math.min(life, before + life - t)
local stored = tonumber(redis.pcall('GET', KEYS[1])) or 0
local superseded = stored > before and stored <= t
if left <= 0 or superseded then return 1 end

redis.call('UNLINK', KEYS[1]) -- a full Redis lets a script finish once it has written
redis.call('SET', KEYS[1], ARGV[1], 'PX', string.format('%.0f', math.ceil(left / 1000)))
if ARGV[3] ~= '' then redis.pcall('PUBLISH', ARGV[3], ARGV[4]) end
return 1
