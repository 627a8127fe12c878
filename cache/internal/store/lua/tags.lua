-- Reads and records tag invalidations. One sorted set maps each tag's hash to the number of its latest invalidation. Entries older than
-- FLOOR_MEMBER are invalid regardless of their tags, so losing, evicting or trimming the set never revives an entry. SEEN_MEMBER only
-- raises the highest number.
-- Returns  {the highest number; time; '' or why publishing failed; the floor; pairs of tag and number, or the unpublished message}
--          The highest number is 0 if Redis is too full to hold the set.
local key = KEYS[1]
local mode = ARGV[1] -- TAGS_SINCE, TAGS_LOOKUP or TAGS_INVALIDATE
local seen = tonumber(ARGV[2]) -- the highest number that the caller knows
local maxTags = tonumber(ARGV[3]) -- to retain
local args = {unpack(ARGV, 4)} -- for TAGS_SINCE, the first number to return and a limit; for TAGS_LOOKUP, the tags; for TAGS_INVALIDATE, see below

local t = now()

-- Sets the number of a member. Returns false, and removes the set, if Redis is full.
local function add(number, member)
  local reply = redis.pcall('ZADD', key, digits(number), member)
  if not failed(reply) then return true end
  if not hasCode(reply, 'OOM') then error(reply) end
  redis.call('UNLINK', key) -- the next set starts above all earlier numbers
  return false
end

local function highestNumber() return tonumber(redis.call('ZRANGE', key, 0, 0, 'REV', 'WITHSCORES')[2]) end

local floor = redis.pcall('ZSCORE', key, FLOOR_MEMBER)
if failed(floor) and not hasCode(floor, 'WRONGTYPE') then return floor end
local room = true
if type(floor) == 'string' then
  floor = tonumber(floor)
else
  redis.call('UNLINK', key)
  floor = math.max(seen + 1, t)
  room = add(floor, FLOOR_MEMBER)
end

if mode ~= TAGS_INVALIDATE then
  local newest = room and highestNumber()
  -- A failover has lost the highest number. Other processes would store entries with a lower one, which the caller may reject.
  if room and newest < seen then
    newest = seen
    room = add(seen, SEEN_MEMBER)
  end
  if not room then return {0, t, '', 0} end
  local out = {newest, t, '', floor}

  if mode == TAGS_LOOKUP then
    for _, tag in ipairs(args) do
      local number = redis.call('ZSCORE', key, tag) -- existing ACLs do not include ZMSCORE
      if number then
        out[#out + 1] = tag
        out[#out + 1] = tonumber(number)
      end
    end
    return out
  end

  local firstNumber, limit = unpack(args)
  if limit == '0' then return out end
  local found = redis.call('ZRANGE', key, firstNumber, '+inf', 'BYSCORE', 'LIMIT', 0, limit, 'WITHSCORES')
  for i = 1, #found, 2 do
    out[#out + 1] = found[i]
    out[#out + 1] = tonumber(found[i + 1])
  end
  return out
end

local route = table.remove(args, 1)
local message = table.remove(args, 1) -- it ends with room for the number and the floor
local tags = args -- none means all

local number = math.max((room and highestNumber() or floor) + 1, seen + 1, t)
for _, tag in ipairs(tags) do room = room and add(number, tag) end
if #tags == 0 then
  redis.call('UNLINK', key)
  floor = number
  room = add(floor, FLOOR_MEMBER)
end
if not room then
  floor = number -- invalidates every tagged entry
else
  local over = redis.call('ZCARD', key) - maxTags
  if over > 0 then
    local last = over + math.floor(maxTags / TRIM_SHARE)
    floor = tonumber(redis.call('ZRANGE', key, last, last, 'WITHSCORES')[2])
    redis.call('ZREMRANGEBYRANK', key, 0, last)
    redis.call('ZADD', key, digits(floor), FLOOR_MEMBER)
  end
end
local numbers = string.format(NUMBER_FORMAT .. NUMBER_FORMAT, number, floor)
message = string.sub(message, 1, -#numbers - 1) .. numbers
local why = publish(route, message, t)
return {number, t, why, floor, why ~= '' and message or nil}
