-- Stamps caches with the server that their data is on, unless they were last checked on another one; see stamps.go.
-- Returns  {1 if the server has restarted from a snapshot, or 0; for each stamp STAMPED, AWAITED or UNCHECKED}, or {} on another
--          server than the caller has examined
local marksKey = KEYS[1]
local stampKeys = {unpack(KEYS, 2)}
local examined = ARGV[1] -- the run ID of that server
local time = ARGV[2] -- on the clock of the caller's marks
local grace = tonumber(ARGV[3]) -- the microseconds for which a survivor is awaited
local perStamp = {unpack(ARGV, 4)} -- its TTL in milliseconds, and '1' if the caller vouches for its cache

if runID() ~= examined then return {} end
allowWritesWhenFull(marksKey .. ':none') -- while writes are refused, no survivor could vouch either

-- Returns the latest mark of a process that keeps no stamps. It may have repaired a loss without leaving a trace.
local function latestUnstampedMark()
  local marks, latest = redis.pcall('GET', marksKey), 0
  for i = RECORD_BYTES + 1, type(marks) == 'string' and #marks - RECORD_BYTES + 1 or 0, RECORD_BYTES do
    local keepsStamps = string.sub(marks, i, i + #MARK_ID_PREFIX - 1) == MARK_ID_PREFIX
    if not keepsStamps then latest = math.max(latest, read64(marks, i + MARK_ID_BYTES)) end
  end
  return latest
end

local t, unstamped = now(), nil

local function check(key, ttlMillis, vouches)
  local stored = redis.pcall('GET', key)
  local server, stampedAt, foundOn, foundAt = string.match(type(stored) == 'string' and stored or '', '^(%w+) (%d+) ?(%w*) ?(%d*)$')
  local onAnother = server and server ~= examined and not vouches
  if onAnother then unstamped = unstamped or latestUnstampedMark() end
  if not onAnother or unstamped > tonumber(stampedAt) then
    redis.call('SET', key, examined .. ' ' .. time, 'PX', digits(ttlMillis))
    return STAMPED
  end

  foundAt = foundOn == examined and tonumber(foundAt)
  if foundAt and foundAt <= t then return t - foundAt >= grace and UNCHECKED or AWAITED end
  redis.call('SET', key, server .. ' ' .. stampedAt .. ' ' .. examined .. ' ' .. digits(t), 'KEEPTTL')
  return AWAITED
end

local reply = {0}
for i, key in ipairs(stampKeys) do reply[1 + i] = check(key, tonumber(perStamp[2 * i - 1]), perStamp[2 * i] == '1') end
if unstamped then
  local info = redis.call('INFO', 'default')
  local neverReplicated = string.find(info, 'total_net_repl_input_bytes:0', 1, true)
  local loadedSnapshot = string.find(info, 'aof_enabled:0', 1, true) and string.find(info, 'rdb_last_load_keys_loaded:[1-9]')
  if neverReplicated and loadedSnapshot then reply[1] = 1 end
end
return reply
