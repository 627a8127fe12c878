-- Writes a frame, only while the caller's lease stands. The frame has no lease any more. This is the most frequent script by far, so it does
-- without the prelude and without TIME: the caller knows this server's clock. Where it does not, fill_timed.lua does the same: keep the two alike.
-- KEYS[1]  the key
-- ARGV     1 token  2 the frame  3 how long the key lives, ms  4 channel of the bus, or ''  5 a message to publish in any case, since it has a number
--          6 the frame's version, or '' if it has none
-- Returns  0 refused, 1 written, 2 written, and somebody waits for it, or 3 refused, since a higher version is stored: the lease still stands;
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
    -- With a short header the key is in the place of the version, and that is in the place of beside.
    local at = string.find(string.sub(held, 100), string.sub(KEYS[1], 1, 8), 1, true) == 1 and 51 or 99
    for i = 1, 8 do
      local theirs, ours = string.byte(held, at + i), string.byte(ARGV[6], i)
      if theirs > ours then outcome = 3 end
      if theirs ~= ours then break end
    end
  end
  if outcome ~= 3 then redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3]) end
end
if ARGV[4] ~= '' then
  local reply = redis.pcall('PUBLISH', ARGV[4], ARGV[5])
  if type(reply) == 'table' then return {outcome, 0, reply.err} end
end
return outcome
