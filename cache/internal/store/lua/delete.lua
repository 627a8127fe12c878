-- Deletes keys, including their leases, and publishes the invalidation.
-- KEYS     the keys
-- ARGV     1 the bus channel  2 the message
--          3 '' or, for the one key of an authoritative cache, the time after which the caller has given up, or 0 if it never does
--          4 '1' to write even if the key is absent, so that a following WAIT covers an earlier delete
--          5... optionally a cutoff for each key: a time, or '' to spare nothing, and a list of ids. See cutoff.go.
-- Returns  see report; the outcome is 1, or 0 if the command is late
local t = now()
local deadline = tonumber(ARGV[3])
if deadline and deadline > 0 and t > deadline then return report(0, t, ARGV[1], ARGV[2], NOTHING_REMOVED, 0) end

-- Whether a delete with a cutoff leaves a header, which may be nil. The cutoff 1 is OnlyLoaded.
local function spares(head, cutoff, ids)
  if cutoff == 1 and head then
    local marker = string.byte(head, 4)
    local unmarked = marker < 51 and string.sub(head, 5, 5) == 'v' and string.sub(head, 73, 96) == string.rep('\0', 24)
    if unmarked or marker > 52 or string.byte(head, 73) >= 128 then return true end
  end
  local written = writtenAt(head)
  return written > cutoff and not string.find(ids, write64(written), 1, true)
end

local id = deadline and writtenAt(header(KEYS[1]))
if #ARGV == 4 then
  redis.call('UNLINK', unpack(KEYS))
else
  for i, key in ipairs(KEYS) do
    local cutoff = tonumber(ARGV[2 * i + 3])
    if cutoff and spares(header(key), cutoff, ARGV[2 * i + 4]) then
      id = id and 0
    else
      redis.call('UNLINK', key)
    end
  end
end
if ARGV[4] == '1' then
  redis.call('SET', KEYS[1], '')
  redis.call('UNLINK', KEYS[1])
end
return report(1, t, ARGV[1], ARGV[2], tonumber(ARGV[5] or '') or t, id)
