-- Recreates a group after a gap, which discards its pending entries.
local key = KEYS[1] -- of the stream
local group = ARGV[1]
local lastID = ARGV[2] -- the last to skip
local entriesAdded = ARGV[3] -- up to that ID
local server = ARGV[4] -- see read.lua

local wake = group .. ':wake' -- a separate group wakes only one worker per new entry
if redis.call('EXISTS', key) == 1 then
  redis.call('XGROUP', 'DESTROY', key, group)
  redis.call('XGROUP', 'DESTROY', key, wake)
end
redis.call('XGROUP', 'CREATE', key, group, lastID, 'MKSTREAM', 'ENTRIESREAD', entriesAdded)
redis.call('XGROUP', 'CREATE', key, wake, lastID)
redis.call('XGROUP', 'CREATECONSUMER', key, group, server)
return 1
