-- Raises the times of some records; see records.go.
-- Returns  1
local records = KEYS -- they are in one slot
local time = tonumber(ARGV[1]) or now()
local ttlMillis = ARGV[2] -- of a record

allowWritesWhenFull(records[1] .. ':none')
for _, key in ipairs(records) do
  local stored = tonumber(redis.pcall('GET', key) or '') or 0
  if time > stored then redis.call('SET', key, digits(time), 'PX', ttlMillis) end
end
return 1
