-- The state of an identity is one string, which has these parts:
--
--   slot,kind,unit,n,u,capacity,at,debt[,seen];  for each limit in use; the first six are its id. seen defaults to at.
--   id,at,debt,seen,from,to;                     for a window with a hold. It replaces the preceding part, which is for v0.7.0.
--   ~id=from=withheld;                           after a bucket with refunds, with slashes for the commas.
--   !total;                                      the total of refunds, if a bucket has had any
--
-- Entries in one group are versions of one limit, such as for different plans, and are charged together. A named limit's group is its
-- slot. Unnamed limits have the slot % and are each their own group.
local algorithms = {} -- by kind; each is created when it is first needed

local function newEntry(id, slot, kind, unit, n, u, capacity)
  if not algorithms[kind] then
    local create = kind == KIND_BUCKET and tokenBucket or kind == KIND_STRICT and strictWindow or kind == KIND_CALENDAR and calendarPeriod
    algorithms[kind] = (create or fixedWindow)()
  end
  local time = floor(now / unit)
  local e = {
    algorithm = algorithms[kind], kind = kind, unnamed = slot == '%', group = slot == '%' and id or slot,
    unit = unit + 0, capacity = capacity + 0, each = 1, debt = 0, now = time, at = time, seen = time,
  }
  e.algorithm.configure(e, n, u)
  return e
end

-- Returns {entries by id, the total of refunds, whether it must be stored again}.
local function parseState(stored)
  local state = {entries = {}, refunded = tonumber(string.match(stored, '!(%d+);$') or 0), changed = false}
  for id, slot, kind, unit, n, u, capacity, at, debt, seen, from, to in
    string.gmatch(stored, '(([^,;]+),(%l),(%d+),(%d+),(%d+),(%d+),)(%d+),([%d:.]+),?(%d*),?(%d*),?(%d*);') do
    local e = newEntry(id, slot, kind, unit, n, u, capacity)
    e.at, e.debt = tonumber(at), tonumber(debt) or 0
    e.seen = tonumber(seen) or e.at
    if to ~= '' and tonumber(to) > now then
      local setBack, latest = max(0, e.at - e.now) * e.unit, now + e.algorithm.memory(e) -- a hold follows a clock that was set back
      e.hold = {from = tonumber(from) - setBack, to = min(tonumber(to), latest)}
      state.changed = state.changed or tonumber(to) > latest
    end
    if e.at > e.now then -- the clock was set back, so time continues from here
      e.at, e.seen, state.changed = e.now, e.now, true
    end
    e.algorithm.advance(e, e.now - e.at, debt)
    state.entries[id] = e
  end

  for name, from, withheld in string.gmatch(stored, '~([^;]*)=(%d+)=(%d+);') do
    for id, e in pairs(state.entries) do
      local applies = e.debt > 0 and not state.changed and string.gsub(id, ',', '/') == name
      if applies then e.from, e.withheld = tonumber(from), tonumber(withheld) end
    end
  end
  return state
end

-- Returns the end of the step in which a call last named an entry, in microseconds. Its start would rank long steps as older.
local function namedBefore(e) return (e.seen + 1) * e.unit end

local function isFullest(entries, e)
  for _, other in pairs(entries) do
    if other.group == e.group and other ~= e and not isFuller(e, other) then return false end
  end
  return true
end

-- An entry is dropped when its debt is gone, when no call has named it for a full refill, or when its group has enough newer versions
-- and one that is as full.
-- While a version with a longer memory has a debt, that memory applies, because a dropped entry would be carried over again.
local function mustKeep(entries, id, e, idle)
  local MAX_VERSIONS = 16
  local memory, newer = e.algorithm.memory(e), 0
  local needed = e.debt > 0 and (idle <= memory or e.hold ~= nil)
  for otherID, other in pairs(e.unnamed and {} or entries) do
    if other.group == e.group and other ~= e then
      local ahead = namedBefore(other) - namedBefore(e)
      local otherMemory = other.algorithm.memory(other)
      local winsTie = otherMemory > memory or otherMemory == memory and otherID > id
      if not e.index and (ahead > 0 or ahead == 0 and winsTie) then newer = newer + 1 end
      needed = needed or other.debt > 0 and otherMemory > memory and idle <= otherMemory
    end
  end
  local overdrawn = e.kind == KIND_BUCKET and e.debt > 0 and newer == 0 -- an overdraft takes longer
  return (needed or overdrawn) and (newer < MAX_VERSIONS or isFullest(entries, e))
end

-- Returns a window with a hold in the form that v0.7.0 reads during a rolling deploy: its requests are dated so that they end with it.
local function formatWithoutHold(id, e)
  local at = min(e.now, ceil(e.hold.to / e.unit) - e.length)
  return id .. string.format(e.kind == KIND_STRICT and '%d,0:%d;' or '%d,%d;', at, e.debt)
end

-- Returns the text of a state, which is '' if nothing is left, and the microseconds for which it must be stored.
local function formatState(state)
  local texts, life = {}, 0
  for id, e in pairs(state.entries) do
    local idle = (e.now - e.seen) * e.unit
    if e.kind == KIND_BUCKET and state.refunded > 0 then -- the total must outlive all refundable charges
      life = max(life, e.capacity / e.refill * e.unit)
    end
    if mustKeep(state.entries, id, e, idle) then
      local debt = e.debt > 0 and e.algorithm.formatDebt and e.algorithm.formatDebt(e) or string.format('%d', e.debt)
      local seen = e.seen < e.at and string.format(',%d', e.seen) or ''
      if e.hold and e.debt > 0 then
        texts[#texts + 1] = formatWithoutHold(id, e)
        seen = string.format(',%d,%d,%d', min(e.seen, e.at), e.hold.from, e.hold.to)
      end
      texts[#texts + 1] = id .. string.format('%d,', e.at) .. debt .. seen .. ';'
      if e.withheld and e.withheld > 0 and e.withheld < 2^52 then
        texts[#texts + 1] = '~' .. string.gsub(id, ',', '/') .. string.format('=%d=%d;', e.from, e.withheld)
      end
      life = max(life, e.algorithm.lifetime(e, idle))
    end
  end
  if state.refunded > 0 then texts[#texts + 1] = string.format('!%d;', state.refunded) end
  return table.concat(texts), life
end
