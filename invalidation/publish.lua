-- Sends a message through a buffer, or only publishes the buffer if it is due. It uses the functions of package merge.
-- The key is the buffer.
local route, message = ARGV[1], ARGV[2] -- the message may be ''

local time = redis.call('TIME')
local t = time[1] * 1000000 + time[2]
if message == '' then
  local channel, buffer, window = parseRoute(route)
  flush(channel, buffer, window, t)
  return 0
end
local why = publish(route, message, t)
return why == '' and 0 or {err = why}
