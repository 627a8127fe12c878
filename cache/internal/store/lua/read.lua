-- Reads a key together with the clock of its node. It omits the prelude, and writes nothing.
-- KEYS[1]  the key
-- Returns  {1 if the key holds a string, or 0; time; that string}
local time = redis.call('TIME')
local value = redis.pcall('GET', KEYS[1])
if type(value) == 'table' and not string.find(value.err, 'WRONGTYPE', 1, true) then return value end
local exists = type(value) == 'string'
return {exists and 1 or 0, time[1] * 1000000 + time[2], exists and value or ''}
