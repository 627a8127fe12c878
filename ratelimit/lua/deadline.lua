-- A period that is rounded from time.Until passes validation. It shrinks in each call, so its requests would become too old for it before
-- the deadline. A window whose period ends with that of an earlier version therefore gets a hold on the requests that count until then.
-- A change of plan can end there by coincidence, so a hold lasts for at most one period, changes no date, and extends no request beyond
-- its end in the earlier version.

-- Returns the hold that another version gives e, or nil. One that is cut to the period would be given anew in each call, so even
-- MODE_PEEK stores it.
local function holdFrom(e, old)
  local isWindow = e.kind == KIND_WINDOW or e.kind == KIND_STRICT
  if not isWindow or old.kind ~= e.kind then return nil end
  local period = (e.kind == KIND_STRICT and e.length - 1 or e.length) * e.unit
  local deadline, tolerance = now + period, min(period, SKEW * 1e6)
  local function newHold(from, to) return {from = floor(from / e.unit) * e.unit, to = min(to, deadline), isCut = to > deadline} end
  if old.hold then
    local isShorterPlan = old.hold.to > deadline + tolerance
    return not isShorterPlan and newHold(old.hold.from, old.hold.to) or nil
  end

  local isLeftOver = old.kind == KIND_WINDOW and old.seen < old.at -- no call has named it since it reset
  local oldDeadline = (old.seen + old.length) * old.unit
  if isLeftOver or math.abs(oldDeadline - deadline) > tolerance + old.unit then return nil end
  for _, request in ipairs(old.algorithm.requests(old)) do
    local ends = endOf(old, request[1])
    if ends >= deadline - tolerance then
      local hold = newHold(request[1], ends)
      local extends = hold.to > hold.from + e.length * e.unit
      return extends and hold or nil
    end
  end
  return nil
end

-- Reports whether a stored version was last named for an earlier deadline, such as at the same time yesterday.
local function hasNewDeadline(entries, e)
  local isIdle = (e.now - e.seen) * e.unit > e.algorithm.memory(e)
  if not isIdle then return false end
  for _, other in pairs(entries) do
    local namedSince = other.group == e.group and namedBefore(other) > namedBefore(e)
    if namedSince and other.debt > 0 and holdFrom(e, other) then return true end
  end
  return false
end
