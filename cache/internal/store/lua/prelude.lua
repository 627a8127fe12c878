-- Functions on numbers and replies. Like header.lua, compact.lua, history.lua and report.lua, this file is part of the library in
-- redis_scripts.go, which also defines the names in capitals.
--
-- Times are microseconds on this server's clock. They stay below 2^53, so a Lua number holds them exactly.

-- Returns the big-endian number in the 8 bytes from a position on.
local function read64(s, first)
  local a, b, c, d, e, f, g, h = string.byte(s, first, first + 7)
  return ((((((a * 256 + b) * 256 + c) * 256 + d) * 256 + e) * 256 + f) * 256 + g) * 256 + h
end

local function read32(s, first)
  local a, b, c, d = string.byte(s, first, first + 3)
  return ((a * 256 + b) * 256 + c) * 256 + d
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

-- Returns a string with other bytes from a position on.
local function overwrite(s, first, bytes) return string.sub(s, 1, first - 1) .. bytes .. string.sub(s, first + #bytes) end

-- Returns an integer as text. Lua's own conversion keeps only 14 digits.
local function digits(n) return string.format('%.0f', n) end

local function now()
  local time = redis.call('TIME')
  return time[1] * 1000000 + time[2]
end

-- Whether an error from redis.pcall has a code, such as WRONGTYPE.
local function hasCode(failure, code) return string.find(failure.err, code, 1, true) end

-- Lets the rest of the script write although Redis is full, which it allows once a script has written. key must not be needed.
local function allowWritesWhenFull(key) redis.call('UNLINK', key) end
