-- A fixed window: a request adds 1 to the debt, which resets u units after the first. See algorithm.lua.
local function fixedWindow()
  return {
    configure = function(e, _, u) e.length = u + 0 end,

    advance = function(e, passed)
      if e.debt == 0 or not stillCounts(e, passed) then e.at, e.debt = e.now, 0 end
    end,

    charge = addDebt,

    refund = function(e, owed, chargedAt)
      local inThisWindow = e.at * e.unit <= chargedAt
      if inThisWindow then e.debt = max(0, e.debt - owed) end
    end,

    memory = function(e) return e.length * e.unit end,

    -- They are dated at its start.
    requests = function(e) return {{e.at * e.unit, e.debt}} end,

    carryOver = function(e, old) e.at = e.now - carryIntoWindow(e, old) end,

    describe = function(e, _, answer) answer[#answer + 1] = timeLeft(e, e.now - e.at) end,

    lifetime = function(e) return e.debt > 0 and timeLeft(e, e.now - e.at) or 0 end,
  }
end
