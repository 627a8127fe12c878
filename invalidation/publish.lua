-- Sends a message through a buffer, or only publishes the buffer if it is due. It follows the functions of package merge.
-- KEYS[1] the buffer  ARGV 1 the route  2 the message, or ''
local time = redis.call('TIME')
local t = time[1] * 1000000 + time[2]
if ARGV[2] == '' then
  local channel, buffer, window = parseRoute(ARGV[1])
  flush(channel, buffer, window, t)
  return 0
end
local why = publish(ARGV[1], ARGV[2], t)
return why == '' and 0 or {err = why}
