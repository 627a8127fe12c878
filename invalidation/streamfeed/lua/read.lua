-- Reads a group's next entries, unless there is a gap. All workers share one consumer named after the server, so its
-- absence reveals a failover.
-- Returns  {the group's last delivered id before this read; the server's time in ms; entries; the time of the oldest
--          unacknowledged entry, or 0; the last delivered id after it}. If there is a gap,
--          nothing is read: {the last id; time; false; number of entries ever added;
--          server}, the arguments for lua/resume.lua.
local key = KEYS[1] -- of the stream
local groupName = ARGV[1]
local maxCount = ARGV[2]
local reclaimMillis = ARGV[3] -- after which an unacknowledged entry is reclaimed
local server = ARGV[4] -- its name, or '' to look it up; if that fails, the reply is empty
local forceGap = ARGV[5] == '1'

local time = redis.call('TIME')
time = time[1] * 1000 + math.floor(time[2] / 1000)
if server == '' then
  local info = redis.pcall('INFO', 'server')
  server = type(info) == 'string' and string.match(info, 'run_id:(%w+)')
  if not server then return {} end
end

local function fields(flat)
  local map = {}
  for i = 1, #flat, 2 do map[flat[i]] = flat[i + 1] end
  return map
end

local function after(a, b)
  local ams, aseq = string.match(a, '(%d+)-(%d+)')
  local bms, bseq = string.match(b, '(%d+)-(%d+)')
  if ams ~= bms then return tonumber(ams) > tonumber(bms) end
  return tonumber(aseq) > tonumber(bseq)
end

if redis.call('EXISTS', key) == 0 then return {'0-0', time, false, 0, server} end
local stream = fields(redis.call('XINFO', 'STREAM', key))
local gap = {stream['last-generated-id'], time, false, stream['entries-added'], server}

local group
for _, flat in ipairs(redis.call('XINFO', 'GROUPS', key)) do
  local one = fields(flat)
  if one.name == groupName then group = one end
end
if not group or not group['entries-read'] then return gap end
local known = false
for _, flat in ipairs(redis.call('XINFO', 'CONSUMERS', key, groupName)) do known = known or fields(flat).name == server end
if not known or forceGap then return gap end
local removed = stream['entries-added'] - stream.length
if removed > group['entries-read'] or after(stream['max-deleted-entry-id'], group['last-delivered-id']) then return gap end

local left = redis.call('XAUTOCLAIM', key, groupName, server, reclaimMillis, '0', 'COUNT', maxCount)
if #left[3] > 0 then -- Redis reports deleted entries only once; removing the consumer makes the gap persist
  redis.call('XGROUP', 'DELCONSUMER', key, groupName, server)
  return gap
end
local entries = left[2]
local delivered = group['last-delivered-id']
local new = redis.call('XREADGROUP', 'GROUP', groupName, server, 'COUNT', maxCount, 'STREAMS', key, '>')
if new then
  for _, entry in ipairs(new[1][2]) do entries[#entries + 1] = entry end
  delivered = entries[#entries][1]
  redis.pcall('XGROUP', 'SETID', key, groupName .. ':wake', delivered) -- no other worker needs to wake for these
end
local oldest = redis.call('XPENDING', key, groupName)[2]
return {group['last-delivered-id'], time, entries, oldest and tonumber(string.match(oldest, '%d+')) or 0, delivered}
