-- Records and announces that the loaded entries of a cache are discarded; see redis_discard.go.
-- Returns  1
local key = KEYS[1] -- of the record
local loadedBefore = ARGV[1] -- the time up to which they are discarded
local ttlMillis = ARGV[2] -- of the record
local channel, message = ARGV[3], ARGV[4] -- '' without a bus

local stored = tonumber(redis.pcall('GET', key)) or 0
local superseded = stored > tonumber(loadedBefore) and stored <= now()
if superseded then return 1 end

allowWritesWhenFull(key)
redis.call('SET', key, loadedBefore, 'PX', ttlMillis)
if channel ~= '' then redis.pcall('PUBLISH', channel, message) end
return 1
