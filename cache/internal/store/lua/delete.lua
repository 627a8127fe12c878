-- Deletes keys, including their leases, and publishes the invalidation. An authoritative cache uses remove.lua instead.
-- KEYS     the keys
-- ARGV     1 the bus channel  2 the message
--          3... optionally a cutoff for each key: a time, or '' to spare nothing. See cutoff.go.
-- Returns  see report; the outcome is 1
local t = now()

-- Whether a delete with a cutoff leaves a header, which may be nil. The cutoff 1 is OnlyLoaded.
local function spares(head, cutoff)
  if cutoff == 1 and head then
    local marker = string.byte(head, 4)
    local unmarked = marker < 51 and string.sub(head, 5, 5) == 'v' and string.sub(head, 73, 96) == string.rep('\0', 24)
    if unmarked or marker > 52 or string.byte(head, 73) >= 128 then return true end
  end
  return writtenAt(head) > cutoff
end

if #ARGV == 2 then
  redis.call('UNLINK', unpack(KEYS))
else
  for i, key in ipairs(KEYS) do
    local cutoff = tonumber(ARGV[i + 2])
    local spared = cutoff and spares(header(key), cutoff)
    if not spared then redis.call('UNLINK', key) end
  end
end
return report(1, t, ARGV[1], ARGV[2], tonumber(ARGV[3] or '') or t)
