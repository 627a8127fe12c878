-- A calendar period: a request adds 1 to the debt of the period that starts at the time n and lasts u units. See algorithm.lua.
local function calendarPeriod()
  local function memory(e) return (max(0, e.start + e.length - e.seen) + SKEW) * e.unit end

  return {
    -- Each period is a group of its own.
    configure = function(e, n, u)
      e.start, e.length = n + 0, u + 0
      e.group = e.group .. ',' .. n .. ',' .. u
    end,

    advance = function(e) e.at = e.now end,

    charge = addDebt,

    refund = function(e, owed) e.debt = max(0, e.debt - owed) end,

    memory = memory,

    requests = function(e) return {{e.at * e.unit, e.debt}} end,

    carryOver = carryIntoWindow,

    describe = function(e, _, answer)
      local atLeast = 1e4 -- the period has ended on this clock, but not on the caller's
      answer[#answer + 1] = max(atLeast, timeLeft(e, e.now - e.start))
    end,

    lifetime = function(e, idle) return memory(e) - idle end,
  }
end
