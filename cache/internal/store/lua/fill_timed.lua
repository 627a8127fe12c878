-- Like fill.lua, but computes the frame's times from the server's clock.
-- KEYS[1]  the key
-- ARGV     1 token  2 the frame's header up to its lease expiry, or a compact header  3 TTL, ms  4 the rest of the frame
--          5 channel of the bus, or ''  6 a message  7 'tell' or 'wake', as in fill.lua
--          8 how long it may be served stale after its TTL, ms  9 its version, or '' if it has none
--          10 '', or for how many microseconds after its own lease the frame may be written under that of a later writer; see Fill.Overlap
-- Returns  {0 refused, 1 written, 3 a higher version is stored, or 4 a later write is stored; time; '' or why the message was not published}
local t = now()
local function refuse(outcome)
  local message = ARGV[6]
  if outcome == 3 then message = string.sub(message, 1, 21) .. write64(NOTHING_REMOVED) .. string.sub(message, 30) end
  return {outcome, t, ARGV[7] == 'tell' and publish(ARGV[5], message, t) or ''}
end
local compact = #ARGV[2] == 32
local lease = string.sub(ARGV[2], 73)
local head = ARGV[10] ~= '' and header(KEYS[1])
local began = compact and read64('\0' .. string.sub(ARGV[2], 10, 16), 1) or read64(ARGV[2], 9)
if writtenAt(head) > began then return refuse(4) end
-- The key was deleted or loaded since this writer's lease. A duplicate of the lease command may have restored the token.
if head and read64(head, 9) > began then return refuse(0) end
if not holds(ARGV[1]) then
  local heldByWriter = head and string.byte(head, 73) >= 128
  if not heldByWriter or t - began >= tonumber(ARGV[10]) then return refuse(0) end
  lease = string.sub(head, 73, 96) -- the later writer keeps its lease, and so replaces this value
end
if ARGV[9] ~= '' then
  local stored = redis.call('GETRANGE', KEYS[1], 56, 111)
  local at = string.find(string.sub(stored, 49), string.sub(KEYS[1], 1, 8), 1, true) == 1 and 0 or 48 -- the former with a short header
  for i = 1, 8 do
    local theirs, ours = string.byte(stored, at + i), string.byte(ARGV[9], i)
    if theirs > ours then return refuse(3) end
    if theirs ~= ours then break end
  end
end
local tell = ARGV[7] == 'tell' or awaited()
local ttl, stale = tonumber(ARGV[3]), tonumber(ARGV[8])
began = math.min(began, t) -- the caller's estimate of this clock may be ahead
if compact then -- its freshness counts from the start of the load
  local fresh = read64('\0\0\0\0' .. string.sub(ARGV[2], 17, 20), 1) + math.min(2^31, math.floor((t - began) / 1000))
  head = string.sub(ARGV[2], 1, 9) .. string.sub(write64(began), 2) .. string.sub(write64(fresh), 5) .. string.sub(ARGV[2], 21)
else
  head = string.sub(ARGV[2], 1, 8) .. write64(began) .. write64(t + ttl * 1000) .. write64(t + (ttl + stale) * 1000) .. string.sub(ARGV[2], 33, 72) .. lease
end
local frame = head .. ARGV[4]
if compact and lease ~= '' then -- the lease of a later writer needs a header
  head = expand(frame, 0, string.rep('\0', 16))
  frame = string.sub(head, 1, 72) .. lease .. string.sub(head, 97) .. frame
end
redis.call('SET', KEYS[1], frame, 'PX', string.format('%.0f', ttl + stale))
return {1, t, tell and publish(ARGV[5], ARGV[6], t) or ''}
