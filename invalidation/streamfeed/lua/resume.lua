-- Recreates a group after a gap, which discards its pending entries.
-- KEYS[1] the stream
-- ARGV 1 the group  2 the last ID to skip  3 the number of entries added up to that ID  4 the server; see lua/read.lua
local wake = ARGV[1] .. ':wake' -- a separate group wakes only one worker per new entry
if redis.call('EXISTS', KEYS[1]) == 1 then
  redis.call('XGROUP', 'DESTROY', KEYS[1], ARGV[1])
  redis.call('XGROUP', 'DESTROY', KEYS[1], wake)
end
redis.call('XGROUP', 'CREATE', KEYS[1], ARGV[1], ARGV[2], 'MKSTREAM', 'ENTRIESREAD', ARGV[3])
redis.call('XGROUP', 'CREATE', KEYS[1], wake, ARGV[2])
redis.call('XGROUP', 'CREATECONSUMER', KEYS[1], ARGV[1], ARGV[4])
return 1
