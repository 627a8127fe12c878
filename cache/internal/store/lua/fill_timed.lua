-- Like fill.lua, but computes the frame's times from the server's clock.
-- KEYS[1]  the key
-- ARGV     1 token  2 the frame up to its freshness  3 TTL, ms  4 the frame from its shape up to its lease
--          5 the frame after its lease  6 channel of the bus, or ''  7 a message
--          8 'tell' (always publish it, because it has a sequence number) or 'wake' (only if the lease has waiters)
--          9 how long it may be served stale after that, ms  10 its version, or '' if it has none
--          11 '', or for how many microseconds after its own lease the frame may be written under that of a later writer; see Fill.Overlap
-- Returns  {0 refused, 1 written, 3 a higher version is stored, or 4 a later write is stored; time; '' or why the message was not published}
local t = now()
local function refuse(outcome) return {outcome, t, ARGV[8] == 'tell' and publish(ARGV[6], ARGV[7]) or ''} end
local lease = string.rep('\0', 24)
local head, began = ARGV[11] ~= '' and header(KEYS[1]), read64(ARGV[2], 9)
if writtenAfter(head, began) then return refuse(4) end
-- The key was deleted or loaded since this writer's lease. A duplicate of the lease command may have restored the token.
if head and read64(head, 9) > began then return refuse(0) end
if not holds(ARGV[1]) then
  if not head or string.byte(head, 73) < 128 or t - began >= tonumber(ARGV[11]) then return refuse(0) end
  lease = string.sub(head, 73, 96) -- the later writer keeps its lease, and so replaces this value
end
if ARGV[10] ~= '' then
  local stored = redis.call('GETRANGE', KEYS[1], 56, 111)
  local at = string.find(string.sub(stored, 49), string.sub(KEYS[1], 1, 8), 1, true) == 1 and 0 or 48 -- the former with a short header
  for i = 1, 8 do
    local theirs, ours = string.byte(stored, at + i), string.byte(ARGV[10], i)
    if theirs > ours then return refuse(3) end
    if theirs ~= ours then break end
  end
end
local tell = ARGV[8] == 'tell' or awaited()
local ttl, stale = tonumber(ARGV[3]), tonumber(ARGV[9])
head = ARGV[2]
if began > t then head = string.sub(head, 1, 8) .. write64(t) end -- the caller's estimate of this clock was ahead
local ends = write64(t + ttl * 1000) .. write64(t + (ttl + stale) * 1000)
redis.call('SET', KEYS[1], head .. ends .. ARGV[4] .. lease .. ARGV[5], 'PX', string.format('%.0f', ttl + stale))
return {1, t, tell and publish(ARGV[6], ARGV[7]) or ''}
