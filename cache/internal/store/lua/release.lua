-- Releases a lease without storing a value, so that waiters need not wait for its expiry.
-- KEYS[1]  the key
-- ARGV     1 token  2 channel of the bus, or ''  3 a message for the lease's waiters
--          4 'keep' (a value that may still be served stays) or 'clear' (nothing stays)
-- Returns  {1 released or 0 lost, time}
local t = now()
if not holds(ARGV[1]) then return {0, t} end
local wake = awaited()
-- A value past its stale time was kept only to hold the lease.
if ARGV[4] == 'clear' or redis.call('GETRANGE', KEYS[1], 4, 4) == 'l' or read64(redis.call('GETRANGE', KEYS[1], 24, 31), 1) <= t then
  redis.call('UNLINK', KEYS[1])
else
  redis.call('SETRANGE', KEYS[1], 72, string.rep('\0', 23) .. '\1') -- no token, and the stamp of frame_older.go
  if wake then redis.call('SETRANGE', KEYS[1], 5, string.char(string.byte(redis.call('GETRANGE', KEYS[1], 5, 5)) - 2)) end
end
if wake then publish(ARGV[2], ARGV[3], t) end
return {1, t}
