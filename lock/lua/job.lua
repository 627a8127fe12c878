-- Checks whether a job is done for its period. If not, and the caller holds the lock, it records the start of a run.
-- Returns  {'ended' if done, 'held' if the job is to run, otherwise 'missing'; id; the TTL of the record, ms; the time}
local recordKey = KEYS[3] -- the completion record, "<id> open" or "<id> done"
local periodKey = KEYS[4] -- for Once, "<id> <start of the period> <polls>". Its id is the time at which 90% of the period have passed.
local caller = ARGV[1] -- the owner, or '' to only check
local period = tonumber(ARGV[2]) -- the length of Once's period, or 0 for a named period
local called = tonumber(ARGV[3]) -- the time of the call, or 0 for now
local keep = tonumber(ARGV[4]) -- the milliseconds for which the record is retained after the period

local t = now()
if called == 0 then called = t end
local id, state = string.match(redis.call('GET', recordKey) or '', '^(%d+) (%l+)$')
local owner, fence = read(redis.pcall('GET', lockKey) or '')
local holds = owner == caller

if period == 0 then
  id = fence
else
  local start, polls, changed = called, 0, false
  local tolerance = math.floor(period / 10)
  if id then
    start, polls = string.match(redis.call('GET', periodKey) or '', '^' .. id .. ' (%d+) (%d)$')
    -- The records of earlier releases have only the id. One that lies too far ahead belongs to a longer period.
    local shortened = not start and id - t > period
    start, polls = tonumber(start or id - period + tolerance), tonumber(polls or 0)
    local progress = (called - start) / period
    -- Calls in the second and the third 30% of the period reveal polling. A poller will call again, so it needs no tolerance.
    local polled = polls == 2
    if shortened or progress >= (polled and 1 or 0.9) then
      start = polled and progress < 1.3 and start + period or called -- polling must not make the periods drift
      id, state, polls = nil, nil, 0
    elseif not polled and math.floor(progress / 0.3) == polls + 1 then
      polls, changed = polls + 1, true
    end
  end
  id = tonumber(id or start + period - tolerance)
  keep = keep + math.ceil(math.max(0, start + 1.3 * period - t) / 1000)
  if changed or holds then
    redis.pcall('SET', periodKey, digits(id) .. ' ' .. digits(start) .. ' ' .. digits(polls), 'PX', digits(keep))
    redis.call('PEXPIRE', recordKey, digits(keep))
  end
end

if state == 'done' then return {'ended', id, 0, t} end
if not holds then return {'missing', id, 0, t} end
redis.call('SET', recordKey, digits(id) .. ' open', 'PX', digits(keep))
return {'held', id, keep, t}
