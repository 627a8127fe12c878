-- Raises the times of some records; see repairs.go.
-- KEYS     the records, which are in one slot
-- ARGV     1 the time, or '' for that of the server  2 the TTL of a record, ms
-- Returns  1
local clock = redis.call('TIME')
local time = tonumber(ARGV[1]) or clock[1] * 1000000 + clock[2]
redis.call('UNLINK', KEYS[1] .. ':none') -- a full Redis lets a script finish once it has written
for _, key in ipairs(KEYS) do
  local stored = tonumber(redis.pcall('GET', key) or '') or 0
  if time > stored then redis.call('SET', key, string.format('%.0f', time), 'PX', ARGV[2]) end
end
return 1
