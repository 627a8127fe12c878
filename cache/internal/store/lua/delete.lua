-- Deletes keys, including their leases, and publishes the invalidation.
-- KEYS     the keys
-- ARGV     1 the bus channel  2 the message
--          3... optionally a cutoff for each key: a time and an age in microseconds. Without a time, the key is always deleted. See cutoff.go.
-- Returns  {1, time, '' or why the message was not published}
local t = now()

-- Whether a delete with a cutoff leaves a header, which may be nil. The cutoff 1 is OnlyLoaded.
local function spares(head, cutoff)
  if cutoff == 1 and head then
    local marker = string.byte(head, 4)
    local unmarked = marker < 51 and string.sub(head, 5, 5) == 'v' and string.sub(head, 73, 96) == string.rep('\0', 24)
    if unmarked or marker > 52 or string.byte(head, 73) >= 128 then return true end
  end
  return writtenAfter(head, cutoff)
end

if #ARGV == 2 then
  redis.call('UNLINK', unpack(KEYS))
else
  for i, key in ipairs(KEYS) do
    local cutoff, age = tonumber(ARGV[2 * i + 1]), tonumber(ARGV[2 * i + 2])
    if age then cutoff = math.max(cutoff, t - age) end
    if not (cutoff and spares(header(key), cutoff)) then redis.call('UNLINK', key) end
  end
end
return {1, t, publish(ARGV[1], ARGV[2])}
