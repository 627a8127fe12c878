-- Adds the parts of its receipt to a request.
local function parseReceipt(request)
  local numbers = {}
  for number in string.gmatch(request.receipt, '%d+') do numbers[#numbers + 1] = tonumber(number) end
  request.chargedAt, request.refundedBefore, request.debts = numbers[1], numbers[2], {unpack(numbers, 3)}
end

-- Returns the requests that a full entry has not counted, but a larger version with no longer a memory has.
local function uncounted(entries, e)
  local count, most = e.debt / e.each, 0
  if e.debt + e.each <= e.capacity then return 0 end
  for _, other in pairs(entries) do
    local within = e.kind == KIND_CALENDAR or other.algorithm.memory(other) <= e.algorithm.memory(e) + 2 * other.unit
    if other.group == e.group and within then most = max(most, other.debt / other.each) end
  end
  return max(0, floor(most - count))
end

-- Returns a cost to all entries of some groups.
local function refund(state, groups, request)
  local count, since, hasBucket = -request.cost, state.refunded - request.refundedBefore, false
  local owed = {}
  for _, e in pairs(state.entries) do
    if groups[e.group] then owed[e] = max(0, count - uncounted(state.entries, e)) * e.each end
  end
  for e in pairs(owed) do
    local level = e.index and since >= 0 and request.debts[e.index] - since * e.each or 0
    e.algorithm.refund(e, owed[e], request.chargedAt, level)
    hasBucket = hasBucket or e.kind == KIND_BUCKET
  end
  if hasBucket then state.refunded = (state.refunded + count) % 2^52 end
end

-- Applies all limits of one identity: either all are charged, or none. It writes at most once, as its last step. batch.lua describes
-- the request, and state.lua what is stored.
-- Returns  {1 if allowed; for each limit its debt and the time left in its window, and for a strict one the times until the cost fits and
--          until it is empty; the time; the total of refunds}
local function decide(key, stored, request)
  local cost, force = request.cost, request.mode == MODE_FORCE
  if force or cost < 0 then parseReceipt(request) end
  local state = parseState(stored or '')

  local passes, limits, groups = true, {}, {}
  for slot, numbers in string.gmatch(request.limits, '([^,]+),([^,]+,[^,]+,[^,]+,[^,]+,[^,]+,)') do
    local e = lookup(state, request, slot, numbers, 0)
    limits[#limits + 1] = e
    e.seen, e.index, groups[e.group] = e.now, #limits, true
    passes = passes and (force or cost < 0 or e.debt + cost * e.each <= e.capacity)
  end

  local applies = passes and request.mode ~= MODE_PEEK
  if applies and cost > 0 then
    for _, e in pairs(state.entries) do
      if groups[e.group] then e.algorithm.charge(e, cost * e.each, 0, force) end
    end
  elseif applies then
    refund(state, groups, request)
  end

  local answer = {passes and 1 or 0}
  for _, e in ipairs(limits) do
    answer[#answer + 1] = e.debt
    e.algorithm.describe(e, cost, answer)
  end
  answer[#answer + 1] = now
  answer[#answer + 1] = state.refunded
  if not applies and not state.changed then return answer end

  local text, life = formatState(state)
  if text ~= '' then
    redis.call('SET', key, text, 'PX', string.format('%.0f', floor(life / 1000) + 2))
  elseif stored then
    redis.call('DEL', key)
  end
  return answer
end
