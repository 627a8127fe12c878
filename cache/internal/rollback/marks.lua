-- Reads and raises one mark on a primary; see doc.go. It follows the prelude of package store, and uses only commands that the ACL of
-- every release allows.
-- KEYS     1 the marks  2 a key in the same slot that never exists
-- ARGV     1 the id of the mark  2 its new time  3 the time that it must have reached, or else it is left as it is
--          4 the time at which the caller started  5 the most marks to keep  6 the time up to which the room of a mark is reused
--          7 the route of overdue messages, or ''
-- Returns  {the previous time, or 0; 1 if the new one is stored; the server's time; when the key was created, or 0;
--          for a missing mark, the latest time from before the caller started, or -1 if it may have been dropped; the run ID, or ''}
local RECORD = 16
local t = now()
local new, expected, started = tonumber(ARGV[2]), tonumber(ARGV[3]), tonumber(ARGV[4])

-- A full Redis lets a script finish once it has written, so this comes first.
local refusal = failed(redis.pcall('UNLINK', KEYS[2]))
if refusal and not string.find(refusal, 'NOREPLICAS', 1, true) and not string.find(refusal, 'MISCONF', 1, true) then
  return redis.error_reply(refusal) -- such as that of a replica, whose data may merely lag
end

if ARGV[7] ~= '' then
  local channel, buffer, window = parseRoute(ARGV[7])
  flush(channel, buffer, window, t)
end

local marks = redis.pcall('GET', KEYS[1])
if failed(marks) and not string.find(marks.err, 'WRONGTYPE', 1, true) then return marks end
if type(marks) ~= 'string' or #marks == 0 or #marks % RECORD ~= 0 or read64(marks, 1) > 2^53 then
  marks = write64(t) .. write64(0)
  if failed(redis.pcall('SET', KEYS[1], marks)) then marks = write64(0) .. write64(0) end
end
local created, dropped = read64(marks, 1), read64(marks, 9)

-- Returns the position for a new mark.
local function makeRoom()
  local at, oldest = nil, math.huge
  for i = RECORD + 1, #marks, RECORD do
    local time = read64(marks, i + 8)
    if time < oldest then at, oldest = i, time end
  end
  local full = #marks / RECORD > tonumber(ARGV[5])
  if not at or not full and oldest > tonumber(ARGV[6]) then return #marks + 1 end
  redis.pcall('SETRANGE', KEYS[1], 8, write64(math.max(dropped, oldest)))
  return at
end

local function latestBeforeStart()
  local latest = 0
  for i = RECORD + 1, #marks, RECORD do
    local time = read64(marks, i + 8)
    if time < started then latest = math.max(latest, time) end
  end
  return latest
end

local at = string.find(marks, ARGV[1], RECORD + 1, true)
local stored = at and read64(marks, at + 8) or 0
local written, earlier = false, 0
if stored >= expected and new > stored and created > 0 then
  written = not failed(redis.pcall('SETRANGE', KEYS[1], (at or makeRoom()) - 1, ARGV[1] .. write64(new)))
elseif stored == 0 and expected > 0 then
  earlier = dropped >= expected and -1 or latestBeforeStart()
end

local info = redis.pcall('INFO', 'server')
return {stored, written and 1 or 0, t, created, earlier, type(info) == 'string' and string.match(info, 'run_id:(%w+)') or ''}
