-- decide applies all limits of one identity: either all are charged, or none. It writes at most once, as its last step.
--
-- stored   the state: "slot,kind,unit,n,u,capacity,at,debt[,seen];" for each limit in use, then "!total;" if a bucket has had refunds.
--          seen is when a call last named the limit, if that was before at. A strict window's debt is "age:count.age:count".
--          A bucket's entry can be followed by "~id=from=withheld;", with slashes for the commas of its id; see refund. Older releases drop it.
-- request  see batch.lua
-- Returns  {1 if allowed; for each limit its debt and the time left in its window, and for a strict one the times until the cost fits and
--          until it is empty; the time; the total of refunds}
--
-- The debt is the capacity in use, and a unit is a number of microseconds of the server's clock. All numbers are integers below 2^53.
--   b  token bucket: a request adds u, and each unit of time removes n
--   w  fixed window: a request adds 1, and the debt resets u units after the first
--   s  sliding window: a request adds 1 for u units
--   c  calendar period: like w, but starts at the time n
--
-- Entries in one group are versions of one limit, such as for different plans, and are charged together. A named limit's group is its slot.
-- Unnamed limits have the slot % and are each their own group.
local function decide(key, stored, request, now)
  local cost, peek, force = request.cost, request.mode == 'peek', request.mode == 'force'
  local floor, ceil, max, min = math.floor, math.ceil, math.max, math.min
  local maxUnnamed, maxVersions = 32, 16
  local skew = 60 -- seconds by which the callers' clocks may differ from the server's
  local refunded = tonumber(string.match(stored or '', '!(%d+);$') or 0)
  local changed, receipt = false, {}
  if force or cost < 0 then
    for number in string.gmatch(request.receipt, '%d+') do receipt[#receipt + 1] = tonumber(number) end
  end

  local fields = {}
  for field in string.gmatch(request.limits, '[^,]+') do fields[#fields + 1] = field end

  local function entry(id, slot, kind, unit, n, u, capacity)
    local e = {group = slot == '%' and id or slot, kind = kind, unit = tonumber(unit), n = tonumber(n), u = tonumber(u), capacity = tonumber(capacity), debt = 0}
    e.unnamed, e.each, e.now = slot == '%', kind == 'b' and e.u or 1, floor(now / e.unit)
    e.at, e.seen = e.now, e.now
    if kind == 's' then e.log = {} end -- {age, count}, newest first
    if kind == 'c' then e.group = e.group .. ',' .. n .. ',' .. u end
    return e
  end

  -- left returns the time until a request of the given age, in units, leaves a window.
  local function left(e, age) return (e.now - age + e.u) * e.unit - now end

  -- charge adds to a limit's debt, up to its capacity. A forced charge can overdraw a bucket. A sliding window drops its oldest requests.
  local function charge(e, owed, age)
    local over = max(0, e.debt + owed - e.capacity)
    e.debt = min(e.debt + owed, force and e.kind == 'b' and min(10 * e.capacity, 2^53 - 1) or max(e.debt, e.capacity))
    if not e.log then return end
    table.insert(e.log, 1, {age or 0, owed})
    while over > 0 do
      local oldest = e.log[#e.log]
      local gone = min(over, oldest[2])
      oldest[2], over = oldest[2] - gone, over - gone
      if oldest[2] == 0 then table.remove(e.log) end
    end
  end

  -- refund removes the part of a charge that still counts. level is a bucket's debt after that charge, less all refunds since.
  local function refund(e, owed, chargedAt, level)
    local age = max(0, e.now - floor(chargedAt / e.unit))
    if e.log then
      local kept = {}
      for _, part in ipairs(e.log) do
        local gone = part[1] >= age and min(owed, part[2]) or 0 -- carryOver may have dated the charge earlier
        part[2], owed, e.debt = part[2] - gone, owed - gone, e.debt - gone
        if part[2] > 0 then kept[#kept + 1] = part end
      end
      e.log = kept
    elseif e.kind == 'b' then
      -- Without the charge, the debt would now be lower by at most its minimum since then. This is a lower bound of that minimum.
      local withheld = owed - max(0, min(owed, max(owed, level) - age * e.n))
      -- Overlapping charges share one refill, so all refunds together withhold at most the refill since the first of their charges.
      e.from, e.withheld = min(e.from or e.now, e.now - age), e.withheld or 0
      withheld = min(withheld, max(0, (e.now - e.from) * e.n - e.withheld))
      e.debt, e.withheld = max(0, e.debt - owed + withheld), e.withheld + withheld
    elseif e.kind == 'c' or e.at * e.unit <= chargedAt then
      e.debt = max(0, e.debt - owed)
    end
  end

  local entries = {}
  for id, slot, kind, unit, n, u, capacity, at, debt, seen in
    string.gmatch(stored or '', '(([^,;]+),(%l),(%d+),(%d+),(%d+),(%d+),)(%d+),([%d:.]+),?(%d*);') do
    local e = entry(id, slot, kind, unit, n, u, capacity)
    e.at, e.debt = tonumber(at), tonumber(debt) or 0
    e.seen = tonumber(seen) or e.at
    local passed = e.now - e.at
    if passed < 0 then -- the clock was set back, so time continues from here
      passed, e.at, e.seen, changed = 0, e.now, e.now, true
    end
    if e.log then
      for age, count in string.gmatch(debt, '(%d+):(%d+)') do
        age, count = age + passed, tonumber(count)
        if age < e.u then
          e.log[#e.log + 1] = {age, count}
          e.debt = e.debt + count
        end
      end
      e.at = e.now
    elseif kind == 'b' then
      e.at, e.debt = e.now, max(0, e.debt - passed * e.n)
    elseif kind == 'c' then
      e.at = e.now
    elseif passed >= e.u or e.debt == 0 then
      e.at, e.debt = e.now, 0
    end
    entries[id] = e
  end

  for name, from, withheld in string.gmatch(stored or '', '~([^;]*)=(%d+)=(%d+);') do
    for id, e in pairs(entries) do
      if e.debt > 0 and not changed and string.gsub(id, ',', '/') == name then e.from, e.withheld = tonumber(from), tonumber(withheld) end
    end
  end

  -- sameDeadline finds the entry for an unnamed fixed window whose period was computed from a deadline, as with time.Until.
  local function sameDeadline(e)
    local deadline, found = (receipt[1] or now) + e.u, nil -- a correction repeats the period of its charge
    for id, old in pairs(entries) do
      if old.unnamed and old.kind == 'w' and old.debt > 0 and old.capacity == e.capacity and old.u > 1e7
        and (old.u % 1000 ~= 0 or e.u % 1000 ~= 0) and math.abs(old.at + old.u - deadline) < 5e6 then
        if found then -- an older release stored one entry per call
          charge(found, old.debt)
          entries[id], changed = nil, true
        end
        found = found or old
      end
    end
    return found
  end

  -- memory returns the time after which an entry has forgotten the call that last named it.
  local function memory(e)
    if e.kind == 'b' then return ceil(e.capacity / e.n) * e.unit end
    if e.kind == 'c' then return (max(0, e.n + e.u - e.seen) + skew) * e.unit end
    return e.u * e.unit
  end

  -- requestsOf returns {time, count} for the requests that count in an entry, oldest first. A window dates them at its start, or at
  -- the start of their step, and a bucket at its last use.
  local function requestsOf(e)
    if not e.log then return {{(e.kind == 'b' and e.seen or e.at) * e.unit, e.debt / e.each}} end
    local requests = {}
    for i = #e.log, 1, -1 do requests[#requests + 1] = {(e.now - e.log[i][1]) * e.unit, e.log[i][2]} end
    return requests
  end

  -- dateIn returns the unit of time at which a new window counts a request of another version. If the request would have left an old
  -- window about when the new period ends, both periods were computed from one deadline, and the request keeps that end.
  local function dateIn(e, old, time)
    local period, ends = e.u * e.unit, time + old.u * old.unit
    local sameEnd = old.kind ~= 'b' and math.abs(now + period - ends) <= min(period, skew * 1e6) + old.unit
    if sameEnd then return max(floor(time / e.unit), ceil((ends - period) / e.unit)) end
    return floor(time / e.unit)
  end

  -- carryOver charges a new entry with the requests of another version that are recent enough to count under its numbers.
  -- It returns the age of the oldest.
  local function carryOver(e, old)
    local oldest = 0
    local shorter = memory(e) + 2 * old.unit < memory(old) -- by more than the step of a strict window
    for _, request in ipairs(requestsOf(old)) do
      local time, owed = request[1], ceil(request[2] * e.each)
      if e.kind == 'b' then
        local refill = shorter and max(0, e.now - floor(time / e.unit)) * e.n or 0
        e.debt = max(e.debt, min(e.debt + owed, e.capacity - refill))
      else
        local age = max(0, e.now - dateIn(e, old, time))
        if age < e.u then
          charge(e, owed, age)
          oldest = max(oldest, age)
        end
      end
    end
    if e.kind == 'w' then e.at = e.now - oldest end
    return oldest
  end

  -- lookup returns the entry of the limit at fields[i], and creates it if necessary.
  local function lookup(i, slot, used)
    local id = slot .. ',' .. table.concat(fields, ',', i + 1, i + 5) .. ','
    if entries[id] then return entries[id] end
    local e = entry(id, slot, unpack(fields, i + 1, i + 5))
    if e.unnamed then
      local same = e.kind == 'w' and sameDeadline(e)
      if same then return same end
      -- So many unnamed limits are one limit with changing numbers. Further ones share a slot, which starts with their total.
      local shared, active, ids, total = '%' .. e.kind, false, {}, 0
      for other, old in pairs(entries) do
        if old.debt > 0 and old.unnamed and old.kind == e.kind then ids[#ids + 1], total = other, total + old.debt / old.each end
        active = active or old.debt > 0 and string.sub(old.group, 1, 2) == shared
      end
      for k = maxUnnamed + 1, #ids do entries[ids[k]] = nil end
      if active or #ids >= maxUnnamed then return lookup(i, shared, active and 0 or ceil(total * e.each)) end
    end
    if used > 0 then charge(e, used) end
    local age = 0
    for _, old in pairs(entries) do -- the fullest version determines the usage, or of equal ones that whose requests count longest
      if old.group == e.group and old.debt > 0 then
        local carried = entry(id, slot, unpack(fields, i + 1, i + 5))
        local carriedAge = carryOver(carried, old)
        if carried.debt > e.debt or carried.debt == e.debt and carriedAge < age then e, age = carried, carriedAge end
      end
    end
    changed = changed or e.debt > 0
    entries[id] = e
    return e
  end

  local passes, limits, groups = true, {}, {}
  for i = 1, #fields, 6 do
    local e = lookup(i, fields[i], 0)
    limits[#limits + 1] = e
    e.seen, e.index, groups[e.group] = e.now, #limits, true
    passes = passes and (force or cost < 0 or e.debt + cost * e.each <= e.capacity)
  end
  if passes and not peek then
    local bucket = false
    for _, e in pairs(entries) do
      if groups[e.group] and cost > 0 then
        charge(e, cost * e.each)
      elseif groups[e.group] then
        local since = refunded - receipt[2]
        refund(e, -cost * e.each, receipt[1], e.index and since >= 0 and receipt[2 + e.index] - since * e.each or 0)
        bucket = bucket or e.kind == 'b'
      end
    end
    if bucket then refunded = (refunded - cost) % 2^52 end
    changed = true
  end

  local answer = {passes and 1 or 0}
  for _, e in ipairs(limits) do
    answer[#answer + 1] = e.debt
    answer[#answer + 1] = e.kind == 'w' and left(e, e.now - e.at) or e.kind == 'c' and max(1e4, left(e, e.now - e.n)) or 0
    if e.log then
      local first, over, retry = #answer, e.debt + cost - e.capacity, 0
      for i = #e.log, 1, -1 do -- oldest first
        if over > 0 then retry = left(e, e.log[i][1]) end
        over = over - e.log[i][2]
      end
      answer[first], answer[first + 1], answer[first + 2] = 0, retry, 0
      if e.debt > 0 then answer[first], answer[first + 2] = left(e, e.log[#e.log][1]), left(e, e.log[1][1]) end
    end
  end
  answer[#answer + 1] = now
  answer[#answer + 1] = refunded
  if not changed then return answer end

  local function encodeLog(log) -- merges parts of equal age
    local parts, sum = {}, 0
    for i, part in ipairs(log) do
      sum = sum + part[2]
      if not log[i + 1] or log[i + 1][1] ~= part[1] then
        parts[#parts + 1] = string.format('%d:%d', part[1], sum)
        sum = 0
      end
    end
    return table.concat(parts, '.')
  end

  -- An entry is dropped when its debt is gone, when no call has named it for a full refill, or when its group has enough newer versions.
  -- While a version with a longer memory has a debt, that memory applies, because a dropped entry would be carried over again.
  local texts, life = {}, 0
  for id, e in pairs(entries) do
    local newer, idle = 0, (e.now - e.seen) * e.unit
    local needed = e.debt > 0 and idle <= memory(e)
    for otherID, other in pairs(e.unnamed and {} or entries) do
      if other.group == e.group then
        local ahead = other.seen * other.unit - e.seen * e.unit
        if not e.index and (ahead > 0 or ahead == 0 and otherID > id) then newer = newer + 1 end
        needed = needed or other.debt > 0 and memory(other) > memory(e) and idle <= memory(other)
      end
    end
    local overdrawn = e.kind == 'b' and e.debt > 0 and newer == 0 -- an overdraft takes longer
    local lasts = 0
    if e.kind == 'b' then
      lasts = e.debt / e.n * e.unit
      if refunded > 0 then life = max(life, e.capacity / e.n * e.unit) end -- the total must outlive all refundable charges
    elseif e.kind == 'c' then
      lasts = memory(e) - idle
    elseif e.debt > 0 then
      lasts = left(e, e.log and e.log[1][1] or e.now - e.at)
    end
    if (needed or overdrawn) and newer < maxVersions then
      local debt = e.log and e.debt > 0 and encodeLog(e.log) or string.format('%d', e.debt)
      local seen = e.seen < e.at and string.format(',%d', e.seen) or ''
      texts[#texts + 1] = id .. string.format('%d,', e.at) .. debt .. seen .. ';'
      if e.withheld and e.withheld > 0 and e.withheld < 2^52 then
        texts[#texts + 1] = '~' .. string.gsub(id, ',', '/') .. string.format('=%d=%d;', e.from, e.withheld)
      end
      life = max(life, lasts)
    end
  end
  if refunded > 0 then texts[#texts + 1] = string.format('!%d;', refunded) end
  if #texts > 0 then
    redis.call('SET', key, table.concat(texts), 'PX', string.format('%.0f', floor(life / 1000) + 2))
  elseif stored then
    redis.call('DEL', key)
  end
  return answer
end
