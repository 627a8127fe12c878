-- Decides one request per key, in order. allow.lua precedes this file.
--
-- KEYS     the identities
-- ARGV     for each key, "cost;mode;receipt;limits"
--          cost     negative for a refund
--          mode     'peek' to charge nothing, 'force' to charge regardless of the limits, or ''
--          receipt  for a refund or 'force', these numbers from the reply to the charge: time, total of refunds, and each limit's debt
--          limits   "slot,kind,unit,n,u,capacity," for each limit
-- Returns  for each key, the length of the result of decide or simple, and then its elements, or else an error; see transport.Script.Mergeable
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
  if r.kind == 'b' then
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
    local life = r.kind == 'w' and left or debt / r.n * r.unit
    call('SET', key, format('%s%d,%d;', r.limits, at, debt), 'PX', format('%d', floor(life / 1000) + 2))
  end
  reply[length + 1], reply[length + 2], reply[length + 3], reply[length + 4] = 3, passes and debt or -1 - debt, left, now
  length = length + 4
  return true
end

local requests = {} -- most requests of a batch are alike
local function run(key, text)
  local request, stored = requests[text] or parse(text), call('GET', key)
  requests[text] = request
  if request.kind and simple(key, stored, request) then return end
  local answer = decide(key, stored, request, now)
  reply[length + 1] = #answer
  for i = 1, #answer do reply[length + 1 + i] = answer[i] end
  length = length + 1 + #answer
end

if #KEYS == 1 then
  run(KEYS[1], ARGV[1])
  return reply
end
reply = {}
for i = 1, #KEYS do
  local ok, failure = pcall(run, KEYS[i], ARGV[i])
  if not ok then
    length = length + 1
    reply[length] = {err = type(failure) == 'table' and failure.err or failure}
  end
end
return reply
