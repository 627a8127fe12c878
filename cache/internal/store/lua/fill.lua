-- Replaces the caller's lease with a frame. This is by far the most frequent script, so it omits the prelude and TIME, and relies on the caller's
-- estimate of the server's clock. fill_timed.lua is used without one, and for a message that is merged; keep the two equivalent.
-- KEYS[1]  the key
-- ARGV     1 token  2 the frame  3 the key's TTL, ms  4 channel of the bus, or ''  5 a message  6 the frame's version, or '' if it has none
--          7 'tell' (always publish the message, because it has a sequence number) or 'wake' (only if the lease has waiters)
-- Returns  0 refused, 1 written, 2 written and awaited but there is no message, or 3 refused because a higher version is stored, which leaves the lease;
--          {that, 0, why} if the message was not published
local held = redis.pcall('GETRANGE', KEYS[1], 5, 111) -- the flags up to the version
if type(held) == 'table' then
  if not string.find(held.err, 'WRONGTYPE', 1, true) then return held end
  held = ''
end
local outcome = 0
if string.sub(held, 68, 83) == ARGV[1] then
  outcome = string.byte(held) >= 2 and 2 or 1
  if ARGV[6] ~= '' then
    -- With a short header the key is in the place of the version, which is at offset 56.
    local at = string.find(string.sub(held, 100), string.sub(KEYS[1], 1, 8), 1, true) == 1 and 51 or 99
    for i = 1, 8 do
      local theirs, ours = string.byte(held, at + i), string.byte(ARGV[6], i)
      if theirs > ours then outcome = 3 end
      if theirs ~= ours then break end
    end
  end
  if outcome ~= 3 then redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3]) end
end
if ARGV[4] ~= '' and (outcome == 2 or ARGV[7] == 'tell') then
  if outcome == 2 then outcome = 1 end
  local message = ARGV[5]
  if outcome == 3 then message = string.sub(message, 1, 21) .. '\0\0\0\0\0\0\0\2' .. string.sub(message, 30) end -- nothing was removed
  local reply = redis.pcall('PUBLISH', ARGV[4], message)
  if type(reply) == 'table' then return {outcome, 0, reply.err} end
end
return outcome
