-- Takes the lease of a key. For an absent key, redis_lease.go does the same with SET NX; keep the two equivalent.
-- KEYS[1]  the key
-- ARGV     1 token  2 token of an earlier attempt whose outcome is unknown, or zeros  3 lease TTL, ms  4 schema
--          5 'read' (after a miss), 'write' (revokes every other lease) or 'refresh' (of a fresh value that is due)
--          6 sha1 of the bytes that the caller could not use, or ''  7 a lease frame's header up to its token
--          8 the rest of that frame  9 a non-zero byte if the caller will wait for another holder and wants to be notified
--          10 the fraction of its TTL after which a value is refreshed  11 the maximum clock skew, microseconds
--          12 the checksum of a compact entry, less its length
-- Returns  {outcome, time, 1 if something that is not a string was removed, and then
--          the frame if FOUND, the holder's token if LEASED, or if GRANTED the fill id of a value that stays or '', and then
--          1 if the previous frame had a newer epoch than the caller's, or 0}
local GRANTED, FOUND, LEASED, NEWER, WRITING = 1, 2, 3, 4, 5
local token, earlier, mode, ours = ARGV[1], ARGV[2], ARGV[5], ARGV[7]
local ttl, schema = tonumber(ARGV[3]), tonumber(ARGV[4])
local t = now()

local current, repaired = redis.pcall('GET', KEYS[1]), 0
if type(current) == 'table' then
  if not string.find(current.err, 'WRONGTYPE', 1, true) then return current end
  redis.call('UNLINK', KEYS[1])
  current = false
  repaired = 1
end

-- The marker after the magic is '1', '2' in tagged caches, or '3' or '4' for a compact entry.
local stored = current
local magic = current and #current > 3 and string.sub(current, 1, 3) == string.sub(ours, 1, 3)
local marker = magic and string.byte(current, 4) or 0
local framed = marker >= 49 and marker <= 50 and #current >= 104
local short, first = false, false -- a short header; original format 1, which has neither shape nor epoch
if framed then
  local lengths = read64(current, 97)
  local header = #current - math.floor(lengths / 2^32) - lengths % 2^32
  if marker == 50 then
    framed = header == 120
  else
    short = header == 104
    framed = short or header == 112
  end
  first = short and string.sub(current, 49, 72) == string.rep('\0', 24)
elseif marker > 50 then
  local newer = marker > 52
  if not newer then current, newer = expand(stored, tonumber(ARGV[12]), string.sub(ours, 33, 48)) end
  if newer then return {NEWER, t, repaired} end
  framed = current ~= nil
end
if framed and ARGV[6] ~= '' and redis.sha1hex(stored) == ARGV[6] then
  -- A writer is about to replace the unusable value, and must keep its lease.
  local ends = read64(current, 89)
  local live = ends > t and ends <= t + ttl * 1000
  if live and string.byte(current, 73) >= 128 then return {WRITING, t, repaired} end
  framed = false
end

local keep, flags = false, 0 -- readers keep an expired value that may be served stale
if framed then
  local theirs = string.byte(current, 7) * 256 + string.byte(current, 8)
  if theirs > schema then return {NEWER, t, repaired} end
  -- The value and its lease are invalid if they predate the caller's epoch, have another type or accompany another entry.
  local epoch = read64(ours, 65)
  if first then -- as in redisStore.predates
    framed = string.sub(current, 5, 5) == 'l' or epoch % 256 == 0 or read64(current, 9) >= epoch + ARGV[11]
  else
    local companionOf = short and string.rep('\0', 8) or string.sub(current, 57, 64)
    local sameType = string.sub(current, 33, 48) == string.sub(ours, 33, 48)
    framed = read64(current, 65) >= epoch and sameType and companionOf == string.sub(ours, 57, 64)
  end
end
if framed then
  local theirs = string.byte(current, 7) * 256 + string.byte(current, 8)
  local held = string.sub(current, 73, 88)
  local kind = string.sub(current, 5, 5)
  local loadedAt, freshUntil = read64(current, 9), read64(current, 17)
  flags = string.byte(current, 6)

  -- A frame from the future was written before this server's clock was set back.
  local usable = theirs == schema and loadedAt <= t
  local fresh = usable and kind ~= 'l' and freshUntil > t
  local stale = usable and kind == 'v' and read64(current, 25) > t
  keep = fresh or stale and mode ~= 'write'
  if mode ~= 'write' then
    local due = mode == 'refresh' and t - loadedAt >= tonumber(ARGV[10]) * (freshUntil - loadedAt)
    if fresh and not due then return {FOUND, t, repaired, stored} end
    -- A lease that has longer to live than its TTL was taken before this server's clock was set back: its holder may be dead.
    local ends = read64(current, 89)
    local live = ends > t
    if kind == 'l' then
      live = live and (first or redis.call('PTTL', KEYS[1]) * 1000 <= freshUntil)
    else
      live = live and ends <= t + ttl * 1000
    end
    if theirs == schema and live and held ~= earlier then
      if string.byte(held, 1) >= 128 then return {WRITING, t, repaired} end
      local announce = ARGV[9] ~= '\0' and flags < 2
      if announce and kind ~= 'n' then redis.call('SETRANGE', KEYS[1], 5, string.char(flags + 2)) end
      return {LEASED, t, repaired, held}
    end
  end
end

local newer = framed and read64(current, 65) > read64(ours, 65) and 1 or 0
local lease = token .. write64(t + ttl * 1000)
if keep then
  if marker == 51 then redis.call('SET', KEYS[1], current .. stored, 'KEEPTTL') end -- makes room for the lease
  redis.call('SETRANGE', KEYS[1], 72, lease)
  if flags >= 2 then redis.call('SETRANGE', KEYS[1], 5, string.char(flags - 2)) end
  if redis.call('PTTL', KEYS[1]) < ttl then redis.call('PEXPIRE', KEYS[1], ARGV[3]) end
  return {GRANTED, t, repaired, string.sub(current, 49, 56), newer}
end
local head = ours
if mode == 'write' then -- in place of a load time: since when writers have held the lease without a delete in between
  local continued = framed and string.sub(current, 5, 5) == 'l' and string.byte(current, 73) >= 128
  head = string.sub(head, 1, 8) .. (continued and string.sub(current, 9, 16) or write64(t)) .. string.sub(head, 17)
end
redis.call('SET', KEYS[1], head .. lease .. ARGV[8], 'PX', ARGV[3])
return {GRANTED, t, repaired, '', newer}
