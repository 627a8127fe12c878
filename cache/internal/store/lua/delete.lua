-- Deletes keys, including their leases, and publishes the invalidation. An authoritative cache uses remove.lua instead.
-- Returns  see report; the outcome is 1
local keys = KEYS
local route, message = ARGV[1], ARGV[2]
local cutoffs = ARGV[3] and {unpack(ARGV, 3)} -- optionally, for each key a time, ONLY_LOADED, or '' to spare nothing; see cutoff.go

local t = now()
if not cutoffs then
  redis.call('UNLINK', unpack(keys))
  return report(1, t, route, message, t)
end

-- Whether a frame may hold a written value or be about to, although its fill id does not say so.
local function mayBeWritten(header)
  local layout = string.byte(header, LAYOUT.first)
  local unsigned = layout < LAYOUT_COMPACT and string.sub(header, LEASE.first, LEASE.last) == LEASE.zeros
  local ofOlderRelease = unsigned and kindOf(header) == KIND_VALUE
  return ofOlderRelease or layout > LAYOUT_LEASED or heldByWriter(header)
end

-- Whether a delete with a cutoff leaves a header, which may be nil.
local function spares(header, cutoff)
  if cutoff == ONLY_LOADED and header and mayBeWritten(header) then return true end
  return writtenAt(header) > cutoff
end

for i, key in ipairs(keys) do
  local cutoff = tonumber(cutoffs[i])
  local spared = cutoff and spares(readHeader(key), cutoff)
  if not spared then redis.call('UNLINK', key) end
end
return report(1, t, route, message, tonumber(cutoffs[1]) or t)
