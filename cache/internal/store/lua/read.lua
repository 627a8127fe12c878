-- Reads a key together with the clock of its node. It writes nothing.
-- Returns  {1 if the key holds a string, or 0; time; that string}
local key = KEYS[1]

local t = now()
local value = redis.pcall('GET', key)
if type(value) == 'table' and not hasCode(value, 'WRONGTYPE') then return value end
local exists = type(value) == 'string'
return {exists and 1 or 0, t, exists and value or ''}
