-- The functions of package merge precede this file. A script's channel can be one of its routes.
--
-- The header of a frame, as defined in frame.go. Offsets are 1-based and inclusive.
--   1-3 magic  4 format  5 kind  6 flags (2 means that the lease has waiters)  7-8 schema  9-16 loaded at  17-24 fresh until, or the TTL of a lease frame  25-32 expires
--   33-48 shape  49-56 fill id  57-64 companion of  65-72 epoch  73-88 lease token (the first bit is set in a writer's)  89-96 lease expiry
--   97-100 length of the key  101-104 length of the payload  105-112 version  113-120 tag number, with marker '2'; a short header has the version at 57, and the key at 105
-- A compact entry has this header only while it is leased; see frame_compact.go.
-- Times are microseconds of this server's clock, big-endian. They stay below 2^53, so a Lua number holds them exactly.
local function read64(s, i)
  local a, b, c, d, e, f, g, h = string.byte(s, i, i + 7)
  return ((((((a * 256 + b) * 256 + c) * 256 + d) * 256 + e) * 256 + f) * 256 + g) * 256 + h
end

local function write64(n)
  local h = n % 256
  n = (n - h) / 256
  local g = n % 256
  n = (n - g) / 256
  local f = n % 256
  n = (n - f) / 256
  local e = n % 256
  n = (n - e) / 256
  local d = n % 256
  n = (n - d) / 256
  local c = n % 256
  n = (n - c) / 256
  return string.char((n - n % 256) / 256, n % 256, c, d, e, f, g, h)
end

local function now()
  local t = redis.call('TIME')
  return t[1] * 1000000 + t[2]
end

-- Whether KEYS[1] holds the lease with this token. A key of another type has none; any other error aborts the script.
local function holds(token)
  local held = redis.pcall('GETRANGE', KEYS[1], 72, 87)
  if type(held) == 'table' and not string.find(held.err, 'WRONGTYPE', 1, true) then error(held) end
  return held == token
end

-- Returns a frame's header up to its lease expiry, or nil if the key holds no frame. For a compact entry, it has only the fields that
-- writtenAt needs.
local function header(key)
  local head = redis.pcall('GETRANGE', key, 0, 95)
  if type(head) == 'table' and not string.find(head.err, 'WRONGTYPE', 1, true) then error(head) end
  if type(head) ~= 'string' or #head < 32 or string.sub(head, 1, 3) ~= '\159NS' then return nil end
  if string.byte(head, 4) ~= 51 then return #head == 96 and head or nil end
  local flags = string.byte(head, 5)
  return '\159NS4' .. (flags % 4 >= 2 and 'n' or 'v') .. '\0\0\0\0' .. string.sub(head, 10, 16) .. string.rep('\0', 32) ..
    (flags % 8 >= 4 and '\255W' or '\0\0') .. string.rep('\0', 46)
end

-- Returns when the Set or Update of a value began, or 0 if the header is nil or that of anything else.
local function writtenAt(head)
  local written = head and string.sub(head, 5, 5) == 'v' and string.sub(head, 49, 50) == '\255W'
  return written and read64(head, 9) or 0
end

-- Whether the lease in KEYS[1] has waiters.
local function awaited() return string.byte(redis.call('GETRANGE', KEYS[1], 5, 5)) >= 2 end

local NOTHING_REMOVED = 2

-- Publishes a message that says what the script has removed, unless the caller has set that; see removal.go. id is nil unless the message
-- has room for it. Returns the script's reply: {outcome, time, '' or why the message was not published, the id or 0, the unpublished message}.
local function report(outcome, time, channel, message, cutoff, id)
  if string.sub(message, 22, 29) == '\0\0\0\0\0\0\0\0' then
    if id then message = string.sub(message, 1, -9) .. write64(id) end
    message = string.sub(message, 1, 21) .. write64(cutoff) .. string.sub(message, 30)
  end
  local why = publish(channel, message, time)
  return {outcome, time, why, id or 0, why ~= '' and message or nil}
end
