-- Acquires a lock, at most once per owner.
-- Returns  {'held', fence, uptime in ms for Redlock, the time}, {'busy', fence, remaining ms, the time, the holder's TTL}, or another outcome
local floorKey = KEYS[3] -- an upper bound for the last hour's fences, in case the clock is set back
local caller = ARGV[1] -- the new owner
local ttlMillis = ARGV[2]
local callerWaits = ARGV[3] == '1'
local minUptime = ARGV[4] -- for Redlock, the milliseconds needed to vote; otherwise ''
local sent = tonumber(ARGV[5]) -- a server time before the command was sent
local restartDelay = tonumber(ARGV[6]) -- the milliseconds for which a server that has lost its locks grants none; see restart.go
local firstServers = ARGV[7] -- the run IDs of those to which that does not apply, or '' if they are unknown
local lockerAge = tonumber(ARGV[8]) -- in milliseconds
local longestRestartDelay = 71 -- seconds, including the resolution of the uptime

local t = now()
local function uptime() -- a lower bound, or -1 if the caller has to check it
  if minUptime == '' then return 0 end
  local info = redis.pcall('INFO', 'server')
  return type(info) == 'string' and (string.match(info, 'uptime_in_seconds:(%d+)') - 1) * 1000 or -1
end
local stored = redis.pcall('GET', lockKey)
if stored then
  local owner, fence, ttl, state = read(stored)
  if not owner then return redis.error_reply('ERR the key holds a value that is not a lock') end
  if owner == caller then -- the same call was sent twice
    redis.call('PEXPIRE', lockKey, ttlMillis)
    return {'held', fence, uptime(), t}
  end
  local left = redis.call('PTTL', lockKey)
  if left < 0 or left > ttl then -- the key lost its TTL, or the clock was set back
    left = ttl
    redis.call('PEXPIRE', lockKey, digits(ttl))
  end
  if callerWaits and state == 'held' then -- if Redis is full, this fails and waiters fall back to polling
    redis.pcall('SET', lockKey, format(owner, fence, ttl, 'awaited'), 'KEEPTTL')
  end
  rejectInTransit(t) -- the caller may give up while a copy of this command is delayed
  return {'busy', fence, left, t, digits(ttl)}
end
-- A delayed copy must not take the lock. A caller that is still waiting retries with the time of this reply.
local fence, owner, at = last(t)
if owner == caller then return {'ended', fence, 0, t} end
if sent > t or t - sent >= late or at >= sent then return {'late', fence, 0, t} end
local up = uptime()
if minUptime ~= '' and up ~= -1 and up <= tonumber(minUptime) then return {'restarted', rejectInTransit(t), 0, t} end

-- Reports whether a server that has started some seconds ago may have lost a lock whose holder is still working.
local function hasRestarted(info, seconds)
  if restartDelay == 0 or (seconds - 1) * 1000 >= restartDelay then return false end
  local isFirst = string.find(firstServers, string.match(info, 'run_id:(%w+)') or '', 1, true)
  local mayBeFirst = firstServers == '' and (seconds + 1) * 1000 > lockerAge
  if isFirst or mayBeFirst then return false end
  info = redis.call('INFO', 'default')
  local promoted = string.find(info, 'total_net_repl_input_bytes:[1-9]')
  local replayed = string.find(info, 'aof_base_size:[1-9]')
  return not promoted and not replayed
end

-- The floor is raised a second ahead, so that few acquisitions have to write it, or to look for a restart. It stays lower while any
-- caller may have to wait.
fence = math.max(fence + 1, t)
local floor = tonumber(redis.call('GET', floorKey) or 0) or 0
local raisesFloor = floor < t + 500000
local info = raisesFloor and redis.pcall('INFO', 'server')
local seconds = type(info) == 'string' and tonumber(string.match(info, 'uptime_in_seconds:(%d+)'))
if seconds and hasRestarted(info, seconds) then return {'restarted', rejectInTransit(t), 0, t} end
local isYoung = seconds and seconds <= longestRestartDelay
if floor > t + 1000000 then -- the clock was set back
  fence = math.max(fence, floor + 1)
  redis.call('SET', floorKey, digits(fence), 'PX', digits(hour))
elseif raisesFloor then
  redis.call('SET', floorKey, digits(t + (isYoung and 400000 or 1000000)), 'PX', digits(hour))
end
remember(fence, caller, t, ttlMillis)
redis.call('SET', lockKey, format(caller, fence, ttlMillis, 'held'), 'PX', ttlMillis)
return {'held', fence, up, t}
