-- Reads and raises one mark on a primary, and returns the state of its history; see doc.go. It follows the prelude and the history
-- functions of package store, and uses only commands that the ACL of every release allows.
-- KEYS     1 the marks  2 a key in the same slot that never exists  3 the history  4 a copy of the marks, as this release has left them
-- ARGV     1 the id of the mark  2 its new time  3 the time that it must have reached, or else it is left as it is
--          4 the time at which the caller started  5 the most marks to keep  6 the time up to which the room of a mark is reused
--          7 the route of overdue messages, or ''  8 the number of losses that the caller has last seen
--          9 '1' if the caller has heard of a change by a release that stores no marks  10 the run ID that it has last seen, or ''
-- Returns  {the previous time, or 0; 1 if the new one is stored; the server's time; when the key was created, or 0;
--          for a missing mark, the latest time from before the caller started, or -1 if it may have been dropped;
--          the numbers of updateHistory; the tokens of the history if the mark is an earlier one or the server a new one, or ''; the run ID, or ''}
local RECORD = 16
local MINUTE = 60000000 -- microseconds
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

local copied = redis.pcall('GET', KEYS[4]) == marks
if not copied then redis.pcall('SET', KEYS[4], marks) end
local olderReleaseHasMarked = not copied and #marks > RECORD

local function writeMarks(at, bytes)
  if failed(redis.pcall('SETRANGE', KEYS[1], at - 1, bytes)) then return false end
  redis.pcall('SETRANGE', KEYS[4], at - 1, bytes)
  return true
end

-- Returns the position for a new mark.
local function makeRoom()
  local at, oldest = nil, math.huge
  for i = RECORD + 1, #marks, RECORD do
    local time = read64(marks, i + 8)
    if time < oldest then at, oldest = i, time end
  end
  local full = #marks / RECORD > tonumber(ARGV[5])
  if not at or not full and oldest > tonumber(ARGV[6]) then return #marks + 1 end
  writeMarks(9, write64(math.max(dropped, oldest)))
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
  written = writeMarks(at or makeRoom(), ARGV[1] .. write64(new))
elseif stored == 0 and expected > 0 then
  earlier = dropped >= expected and -1 or latestBeforeStart()
end

-- An older release may remove a value at any time, so each mark counts as a removal until it has been gone for a minute.
local function accountForOlderRelease(history)
  local seen = (olderReleaseHasMarked or ARGV[9] == '1') and t or read64(history, OLDER)
  if seen == 0 then return history end
  local gone = math.abs(t - seen) > MINUTE
  return addToken(KEYS[3], withField(history, OLDER, write64(gone and 0 or seen)), 'removed', t)
end

-- Returns {the number of losses; when an older release was last seen; when the history was created; the number of its tokens; the newest
-- token of each kind}. All are 0 if there is no history.
local function updateHistory(id)
  local history = readHistory(KEYS[3]) or createHistory(KEYS[3], t)
  if not history then return {0, 0, 0, 0, 0, 0, 0} end
  history = accountForOlderRelease(observe(history, t, id))
  if stored < expected then -- all processes that notice the same loss arrive at the same number
    history = withField(history, LOSSES, write64(math.max(read64(history, LOSSES), tonumber(ARGV[8]) + 1)))
  end
  if failed(redis.pcall('SETRANGE', KEYS[3], 0, history)) then history = readHistory(KEYS[3]) end

  local numbers = {}
  for i, field in ipairs({LOSSES, OLDER, CREATED, COUNT, NEWEST.stored, NEWEST.removed, NEWEST.replayed}) do
    numbers[i] = read64(history, field)
  end
  return numbers
end

local id = runID()
local numbers = updateHistory(id)
local newServer = ARGV[10] ~= '' and ARGV[10] ~= id
local wantsTokens = (stored < expected or newServer) and numbers[1] > 0
return {stored, written and 1 or 0, t, created, earlier, numbers, wantsTokens and readTokens(KEYS[3]) or '', id}
