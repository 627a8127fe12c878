-- Replaces or deletes a key if it still holds the bytes that the caller has read; see swap.go.
-- KEYS[1]  the key
-- ARGV     1 sha1 of those bytes, or '' if the key was absent  2 the time after which the caller has given up
--          3 '1' to yield to a writer's lease  4 the frame, or '' to delete the key
--          5 '' to store the frame as it is; otherwise it has a full header and gets the expiry, and with 'new' also the time of its write
--          6 the TTL and 7 the time for which it may be served stale, microseconds; with a TTL of '', the frame keeps its expiry
--          8 channel of the bus, or ''  9 a message, which has a sequence number and is therefore always published
-- Returns  {0 changed or late, 1 applied, or 2 a writer holds the lease; time; '' or why the message was not published}
local t = now()
local function reply(outcome) return {outcome, t, publish(ARGV[8], ARGV[9])} end
local current = redis.pcall('GET', KEYS[1])
if type(current) == 'table' then
  if not string.find(current.err, 'WRONGTYPE', 1, true) then return current end
  current = false
end
local changed = (current and redis.sha1hex(current) or '') ~= ARGV[1]
local late = t > tonumber(ARGV[2])
if changed or late then return reply(0) end
local head = current and ARGV[3] == '1' and header(KEYS[1])
if head and string.byte(head, 73) >= 128 and read64(head, 89) > t then return reply(2) end

local frame = ARGV[4]
if frame == '' then
  redis.call('UNLINK', KEYS[1])
  return reply(1)
end
local fresh, expires
if ARGV[6] == '' then
  fresh, expires = read64(frame, 17), read64(frame, 25)
else
  fresh = t + tonumber(ARGV[6])
  expires = fresh + tonumber(ARGV[7])
end
if ARGV[5] == 'new' then frame = string.sub(frame, 1, 8) .. write64(t) .. string.sub(frame, 17) end
if ARGV[5] ~= '' then frame = string.sub(frame, 1, 16) .. write64(fresh) .. write64(expires) .. string.sub(frame, 33) end
redis.call('SET', KEYS[1], frame, 'PX', string.format('%.0f', math.max(1, math.ceil((expires - t) / 1000))))
return reply(1)
