-- A token bucket: a request adds u to the debt, and each unit of time removes n. See algorithm.lua.
local function tokenBucket()
  local function memory(e) return ceil(e.capacity / e.refill) * e.unit end

  return {
    configure = function(e, n, u) e.refill, e.each = n + 0, u + 0 end,

    advance = function(e, passed) e.at, e.debt = e.now, max(0, e.debt - passed * e.refill) end,

    -- A forced charge can overdraw a bucket.
    charge = function(e, owed, _, force)
      if not force then return addDebt(e, owed) end
      e.debt = min(e.debt + owed, 10 * e.capacity, 2^53 - 1)
    end,

    -- level is the debt after that charge, less all refunds since.
    refund = function(e, owed, chargedAt, level)
      local age = ageOf(e, chargedAt)
      -- Without the charge, the debt would now be lower by at most its minimum since then. This is a lower bound of that minimum.
      local withheld = owed - max(0, min(owed, max(owed, level) - age * e.refill))
      -- Overlapping charges share one refill, so all refunds together withhold at most the refill since the first of their charges.
      e.from, e.withheld = min(e.from or e.now, e.now - age), e.withheld or 0
      withheld = min(withheld, max(0, (e.now - e.from) * e.refill - e.withheld))
      e.debt, e.withheld = max(0, e.debt - owed + withheld), e.withheld + withheld
    end,

    memory = memory,

    -- They are dated at its last use.
    requests = function(e) return {{e.seen * e.unit, e.debt / e.each}} end,

    carryOver = function(e, old)
      local shorter = memory(e) + 2 * old.unit < old.algorithm.memory(old) -- by more than the step of a strict window
      for _, request in ipairs(old.algorithm.requests(old)) do
        local time, count = request[1], request[2]
        local refill = shorter and ageOf(e, time) * e.refill or 0
        e.debt = max(e.debt, min(e.debt + ceil(count * e.each), e.capacity - refill))
      end
    end,

    describe = function(_, _, answer) answer[#answer + 1] = 0 end,

    lifetime = function(e) return e.debt / e.refill * e.unit end,
  }
end
