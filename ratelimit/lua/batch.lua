-- Decides one request per key, in order. script.go defines newDecide before this file.
--
-- Requests are "cost;mode;receipt;limits":
--          cost     negative for a refund
--          mode     MODE_PEEK to charge nothing, MODE_FORCE to charge regardless of the limits, or ''
--          receipt  for a refund or MODE_FORCE, these numbers from the reply to the charge: time, total of refunds, and each limit's debt
--          limits   "slot,kind,unit,n,u,capacity," for each limit
-- Returns  for each key, the length of the result of decide or simple, and then its elements, or else an error; see transport.Script.Mergeable
local keys, texts = KEYS, ARGV -- the identities, and the request for each

local call, find, format, match, floor = redis.call, string.find, string.format, string.match, math.floor
local time = call('TIME')
local now = time[1] * 1000000 + time[2]
local reply, length = {0, 0, 0, 0}, 0

local function parse(text)
  local cost, mode, receipt, limits = match(text, '^([^;]*);([^;]*);([^;]*);(.*)$')
  local kind, unit, n, u, capacity = match(limits, '^[^,]+,([bw]),(%d+),(%d+),(%d+),(%d+),$')
  if not kind or receipt ~= '' then return {cost = cost + 0, mode = mode, receipt = receipt, limits = limits} end
  return {cost = cost + 0, mode = mode, receipt = receipt, limits = limits, kind = kind, unit = unit + 0, n = n + 0, u = u + 0, capacity = capacity + 0}
end

-- simple handles the common case in a third of the time of decide: one bucket or fixed window, which is the identity's only limit and
-- has not changed. It returns false for any other case. Its result is shorter: {the debt, or -1 - debt if denied; the time left; the time}.
local function simple(key, stored, r)
  local t = floor(now / r.unit)
  local at, debt, left = t, 0, 0
  if stored then
    at, debt = match(stored, '^(%d+),(%d+);$', #r.limits + 1)
    if not at or find(stored, r.limits, 1, true) ~= 1 then return false end
    at, debt = at + 0, debt + 0
    if at > t then return false end -- the clock was set back
  end
  local owed = r.cost
  if r.kind == KIND_BUCKET then
    debt = debt - (t - at) * r.n
    if debt < 0 then debt = 0 end
    at, owed = t, owed * r.u
  else
    if t - at >= r.u or debt == 0 then at, debt = t, 0 end
    left = (at + r.u) * r.unit - now
  end
  local passes = debt + owed <= r.capacity
  if passes and r.mode == '' then
    debt = debt + owed
    local life = r.kind == KIND_WINDOW and left or debt / r.n * r.unit
    call('SET', key, format('%s%d,%d;', r.limits, at, debt), 'PX', format('%d', floor(life / 1000) + 2))
  end
  reply[length + 1], reply[length + 2], reply[length + 3], reply[length + 4] = 3, passes and debt or -1 - debt, left, now
  length = length + 4
  return true
end

local requests = {} -- most requests of a batch are alike
local decide
local function run(key, text)
  local request, stored = requests[text] or parse(text), call('GET', key)
  requests[text] = request
  if request.kind and simple(key, stored, request) then return end
  decide = decide or newDecide(now)
  local answer = decide(key, stored, request)
  reply[length + 1] = #answer
  for i = 1, #answer do reply[length + 1 + i] = answer[i] end
  length = length + 1 + #answer
end

if #keys == 1 then
  run(keys[1], texts[1])
  return reply
end
reply = {}
for i = 1, #keys do
  local ok, failure = pcall(run, keys[i], texts[i])
  if not ok then
    local message = type(failure) == 'table' and failure.err or failure
    if find(message, '^READONLY') then return {err = message} end
    length = length + 1
    reply[length] = {err = message}
  end
end
return reply
