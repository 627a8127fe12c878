-- Replaces or deletes a key if it still holds the bytes that the caller has read; see swap.go.
-- KEYS[1]  the key
-- ARGV     1 sha1 of those bytes, '' if the key was absent, or '*' if the caller has not read it  2 the time after which the caller has given up
--          3 '1' to yield to a writer's lease  4 the frame, or '' to delete the key
--          5 '' to store the frame as it is; otherwise it gets the expiry, and with 'new' also the time of its write
--          6 the TTL and 7 the time for which it may be served stale, microseconds; with a TTL of '', the frame keeps its expiry
--          8 channel of the bus, or ''  9 a message, which has a sequence number and is therefore always published
--          10 the history; see openHistory. Unless it is '', the id of the removed value is reported.
--          11 the caller's schema  12 its epoch  13 the kind of the change if the key holds a value
--          14 '1' if a replay repeats the removal; otherwise the token of the change takes the place of the id
-- Returns  see report and withUnrecorded; the outcome is one of these
local CHANGED, APPLIED, WRITING, NEWER = 0, 1, 2, 3
local t = now()
local historyKey = ARGV[10]
local function reply(outcome, cutoff, id)
  return report(outcome, t, ARGV[8], ARGV[9], cutoff or NOTHING_REMOVED, historyKey ~= '' and (id or 0) or nil)
end

local current = redis.pcall('GET', KEYS[1])
if type(current) == 'table' then
  if not string.find(current.err, 'WRONGTYPE', 1, true) then return current end
  current = false
end
local blind = ARGV[1] == '*'
local changed = not blind and (current and redis.sha1hex(current) or '') ~= ARGV[1]
local late = t > tonumber(ARGV[2])
if changed or late then return reply(CHANGED) end

local head = current and header(KEYS[1])
if head and ARGV[3] == '1' and string.byte(head, 73) >= 128 and read64(head, 89) > t then return reply(WRITING) end
if head and blind then -- what a read would have found
  local full, newer = head, string.byte(current, 4) > 52
  if string.byte(current, 4) == 51 then full, newer = expand(current, 0, string.rep('\0', 16)) end
  if newer or full and string.byte(full, 7) * 256 + string.byte(full, 8) > tonumber(ARGV[11]) then return reply(NEWER) end
  -- The caller has missed an InvalidateAll, so an invalid value would replace a valid one.
  local epoch = full and read64(full, 65) or 0
  if epoch > tonumber(ARGV[12]) and epoch <= 2^53 and epoch % 256 ~= 0 then return reply(CHANGED) end
end

local id = writtenAt(head)
local function applied(cutoff)
  local unrecorded = record(historyKey, openHistory(historyKey, t), current and ARGV[13] or 'stored', t)
  return withUnrecorded(ARGV[14] == '1' and reply(APPLIED, cutoff, id) or reply(APPLIED, NOTHING_REMOVED, t), unrecorded, t)
end

local frame = ARGV[4]
if frame == '' then
  redis.call('UNLINK', KEYS[1])
  return applied(t)
end

local fresh, expires
if ARGV[6] == '' then
  fresh, expires = read64(frame, 17), read64(frame, 25)
else
  fresh = t + tonumber(ARGV[6])
  expires = fresh + tonumber(ARGV[7])
end
local written = (id >= t and id < t + 1000) and id + 1 or t -- consecutive values need distinct ids
if string.byte(frame, 4) == 51 then -- compact, so its expiry counts from the time of its write
  if ARGV[5] == 'new' then frame = string.sub(frame, 1, 9) .. string.sub(write64(written), 2) .. string.sub(frame, 17) end
else
  if ARGV[5] == 'new' then frame = string.sub(frame, 1, 8) .. write64(written) .. string.sub(frame, 17) end
  if ARGV[5] ~= '' then frame = string.sub(frame, 1, 16) .. write64(fresh) .. write64(expires) .. string.sub(frame, 33) end
end
redis.call('SET', KEYS[1], frame, 'PX', string.format('%.0f', math.max(1, math.ceil((expires - t) / 1000))))
return applied(t - 1)
