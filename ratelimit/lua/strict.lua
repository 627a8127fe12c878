-- A strict window, which slides: a request adds 1 to the debt for u units. e.log has its parts as {age, count}, newest first. See algorithm.lua.
local function strictWindow()
  return {
    configure = function(e, _, u) e.length, e.log = u + 0, {} end,

    advance = function(e, passed, debt)
      for age, count in string.gmatch(debt, '(%d+):(%d+)') do
        age, count = age + passed, tonumber(count)
        if stillCounts(e, age) then
          e.log[#e.log + 1] = {age, count}
          e.debt = e.debt + count
        end
      end
      e.at = e.now
    end,

    -- Beyond its capacity, it drops its oldest requests.
    charge = function(e, owed, age)
      local over = max(0, e.debt + owed - e.capacity)
      addDebt(e, owed)
      table.insert(e.log, 1, {age, owed})
      while over > 0 do
        local oldest = e.log[#e.log]
        local gone = min(over, oldest[2])
        oldest[2], over = oldest[2] - gone, over - gone
        if oldest[2] == 0 then table.remove(e.log) end
      end
    end,

    refund = function(e, owed, chargedAt)
      local chargeAge, kept = ageOf(e, chargedAt), {}
      for _, part in ipairs(e.log) do
        local age, count = part[1], part[2]
        local gone = age >= chargeAge and min(owed, count) or 0 -- carryOver may have dated the charge earlier
        owed, e.debt = owed - gone, e.debt - gone
        if count > gone then kept[#kept + 1] = {age, count - gone} end
      end
      e.log = kept
    end,

    memory = function(e) return e.length * e.unit end,

    -- They are dated at the start of their step.
    requests = function(e)
      local requests = {}
      for i = #e.log, 1, -1 do
        local age, count = unpack(e.log[i])
        requests[#requests + 1] = {(e.now - age) * e.unit, count}
      end
      return requests
    end,

    carryOver = carryIntoWindow,

    -- It has three times: until its oldest request leaves, until the cost fits, and until it is empty.
    describe = function(e, cost, answer)
      local over, untilFits = e.debt + cost - e.capacity, 0
      for i = #e.log, 1, -1 do
        if over <= 0 then break end
        local age, count = unpack(e.log[i])
        untilFits, over = timeLeft(e, age), over - count
      end
      local newest, oldest = e.log[1], e.log[#e.log]
      answer[#answer + 1] = e.debt > 0 and timeLeft(e, oldest[1]) or 0
      answer[#answer + 1] = untilFits
      answer[#answer + 1] = e.debt > 0 and timeLeft(e, newest[1]) or 0
    end,

    lifetime = function(e) return e.debt > 0 and timeLeft(e, e.log[1][1]) or 0 end,

    -- Only this algorithm has its own text for a debt: "age:count.age:count". Parts of equal age are merged.
    formatDebt = function(e)
      local parts, sum = {}, 0
      for i, part in ipairs(e.log) do
        local age, following = part[1], e.log[i + 1]
        sum = sum + part[2]
        if not following or following[1] ~= age then
          parts[#parts + 1] = string.format('%d:%d', age, sum)
          sum = 0
        end
      end
      return table.concat(parts, '.')
    end,
  }
end
