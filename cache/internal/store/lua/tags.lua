-- Reads and records tag invalidations. One sorted set maps each tag's hash to the number of its latest invalidation. Entries older than the
-- member 'floor' are invalid regardless of their tags, so losing, evicting or trimming the set never revives an entry. The member 'seen' only
-- raises the highest number.
-- KEYS[1]  the set
-- ARGV     1 the mode  2 the highest number that the caller knows  3 how many tags to retain
--          'read':   4 the first number to return  5 the maximum number of tags
--          'lookup': 4... the tags to return if they are in the set
--          'void':   4 the bus channel, or ''  5 a message, whose last 32 bytes become the number and the floor  6... the tags; none means all
-- Returns  {the highest number; time; '' or why publishing failed; the floor; pairs of tag and number, or the unpublished message}
--          The highest number is 0 if Redis is too full to hold the set.
local t = now()
local seen = tonumber(ARGV[2])

local function text(n) return string.format('%.0f', n) end

local function add(n, member)
  local reply = redis.pcall('ZADD', KEYS[1], text(n), member)
  if type(reply) ~= 'table' then return true end
  if not string.find(reply.err, 'OOM', 1, true) then error(reply) end
  redis.call('UNLINK', KEYS[1]) -- the next set starts above all earlier numbers
  return false
end

local floor = redis.pcall('ZSCORE', KEYS[1], 'floor')
if type(floor) == 'table' then
  if not string.find(floor.err, 'WRONGTYPE', 1, true) then return floor end
  floor = false
end
local room = true
if floor then
  floor = tonumber(floor)
else
  redis.call('UNLINK', KEYS[1])
  floor = math.max(seen + 1, t)
  room = add(floor, 'floor')
end

if ARGV[1] ~= 'void' then
  local newest = room and tonumber(redis.call('ZRANGE', KEYS[1], 0, 0, 'REV', 'WITHSCORES')[2])
  -- A failover has lost the highest number. Other processes would store entries with a lower one, which the caller may reject.
  if room and newest < seen then
    newest = seen
    room = add(seen, 'seen')
  end
  if not room then return {0, t, '', 0} end
  local out = {newest, t, '', floor}
  if ARGV[1] == 'lookup' then
    for i = 4, #ARGV do
      local number = redis.call('ZSCORE', KEYS[1], ARGV[i]) -- existing ACLs do not include ZMSCORE
      if number then
        out[#out + 1] = ARGV[i]
        out[#out + 1] = tonumber(number)
      end
    end
    return out
  end
  if ARGV[5] == '0' then return out end
  local found = redis.call('ZRANGE', KEYS[1], ARGV[4], '+inf', 'BYSCORE', 'LIMIT', 0, ARGV[5], 'WITHSCORES')
  for i = 1, #found, 2 do
    out[#out + 1] = found[i]
    out[#out + 1] = tonumber(found[i + 1])
  end
  return out
end

local newest = room and tonumber(redis.call('ZRANGE', KEYS[1], 0, 0, 'REV', 'WITHSCORES')[2]) or floor
local number = math.max(newest + 1, seen + 1, t)
for i = 6, #ARGV do room = room and add(number, ARGV[i]) end
if #ARGV == 5 then
  redis.call('UNLINK', KEYS[1])
  floor = number
  room = add(floor, 'floor')
end
if not room then
  floor = number -- invalidates every tagged entry
else
  local over = redis.call('ZCARD', KEYS[1]) - tonumber(ARGV[3])
  if over > 0 then
    local last = over + math.floor(ARGV[3] / 16) -- trims extra, so that most calls need not
    floor = tonumber(redis.call('ZRANGE', KEYS[1], last, last, 'WITHSCORES')[2])
    redis.call('ZREMRANGEBYRANK', KEYS[1], 0, last)
    redis.call('ZADD', KEYS[1], text(floor), 'floor')
  end
end
local message = string.sub(ARGV[5], 1, -33) .. string.format('%016.0f%016.0f', number, floor)
local why = publish(ARGV[4], message, t)
return {number, t, why, floor, why ~= '' and message or nil}
