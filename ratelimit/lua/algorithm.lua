-- An entry is the state of one limit. Its debt is the capacity in use, and its times are in units of e.unit microseconds on the
-- server's clock. All numbers are integers below 2^53.
--
--   e.now   the current time          e.at    when the debt was last updated, or the start of a fixed window
--   e.each  the debt of one request   e.seen  when a call last named the limit
--   e.hold  if a window has one: the requests since hold.from count at least until hold.to, both in microseconds; see deadline.lua
--
-- bucket.lua, window.lua, strict.lua and calendar.lua each return an algorithm, which is a table of these functions:
--
--   configure(e, n, u)                  names the two numbers of a limit, given as text
--   advance(e, passed, debt)            brings a stored entry up to date, given the units since e.at and the text of its debt
--   charge(e, owed, age, force)         adds to the debt for requests of an age, up to the capacity
--   refund(e, owed, chargedAt, level)   removes the part of a charge that still counts
--   memory(e)                           returns the microseconds after which the entry has forgotten the call that last named it
--   requests(e)                         returns {time in microseconds, count} for the requests that count, oldest first
--   carryOver(e, old)                   charges a new entry with the recent requests of another version
--   describe(e, cost, answer)           appends its times to the result of decide
--   lifetime(e, idle)                   returns the microseconds for which it must be stored
--
-- This file has what several of them share. now is the server's time in microseconds; see script.go.
local floor, ceil, max, min = math.floor, math.ceil, math.max, math.min

local SKEW = 60 -- seconds by which the callers' clocks may differ from the server's

local function ageOf(e, time) return max(0, e.now - floor(time / e.unit)) end

-- Returns the end of the hold on a request of a time, or 0.
local function heldUntil(e, time) return e.hold and time >= e.hold.from and e.hold.to or 0 end

-- Returns when a request of a time leaves a window.
local function endOf(e, time) return max(time + e.length * e.unit, heldUntil(e, time)) end

-- Returns the microseconds until a request of the given age leaves a window.
local function timeLeft(e, age) return endOf(e, (e.now - age) * e.unit) - now end

local function stillCounts(e, age) return age < e.length or timeLeft(e, age) > 0 end

local function addDebt(e, owed) e.debt = min(e.debt + owed, max(e.debt, e.capacity)) end

-- Returns when the oldest request of an entry with a debt stops counting, in microseconds.
local function firstEnd(e)
  local time = e.algorithm.requests(e)[1][1]
  return max(time + e.algorithm.memory(e), heldUntil(e, time))
end

-- Reports whether one version is a better record than another: it has more requests, or they count longer. Carrying over rounds dates
-- down, so a copy does not replace its original, which would add an error with each change.
local function isFuller(a, b)
  local more = a.debt / a.each - b.debt / b.each
  if more ~= 0 or a.debt == 0 then return more > 0 end
  local later = firstEnd(a) - firstEnd(b)
  return later > 0 or later == 0 and a.algorithm.memory(a) > b.algorithm.memory(b)
end

-- The function carryOver of a window. The requests keep their dates. Returns the age of the oldest that still counts.
local function carryIntoWindow(e, old)
  local oldest = 0
  for _, request in ipairs(old.algorithm.requests(old)) do
    local age, count = ageOf(e, request[1]), request[2]
    if stillCounts(e, age) then
      e.algorithm.charge(e, ceil(count), age)
      oldest = max(oldest, age)
    end
  end
  return oldest
end
