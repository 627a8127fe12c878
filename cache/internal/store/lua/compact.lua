-- Translates a compact entry, as defined in frame_compact.go, to the header that prelude.lua describes.
local function readBytes(s, from, to)
  local n = 0
  for i = from, to do n = n * 256 + string.byte(s, i) end
  return n
end

-- stored is a compact entry, which may be behind the header of its lease. If its checksum is the given one plus its length, the
-- header gets the given shape. Returns the header, or nil and whether the entry has a newer format.
local function expand(stored, checksum, shape)
  local leased = string.byte(stored, 4) == 52
  local at, zeros = leased and 112 or 0, '\0\0\0\0\0\0\0\0'
  if #stored < at + 32 or string.sub(stored, at + 1, at + 4) ~= '\159NS3' then return nil, false end
  local flags = string.byte(stored, at + 5)
  local sections = {zeros, zeros, zeros, zeros, zeros, zeros, zeros, zeros} -- schema, stale, version, tags, companion, fill, fresh, dependencies
  local i = at + 33
  while flags % 16 >= 8 and string.byte(stored, i) ~= 0 do
    local id, length = string.byte(stored, i, i + 1)
    if id and id > #sections then return nil, true end
    if not length or length > 8 or i + 1 + length > #stored then return nil, false end
    sections[id] = string.sub(zeros, length + 1) .. string.sub(stored, i + 2, i + 1 + length)
    i = i + 2 + length
  end
  local sum = readBytes(stored, at + 6, at + 9)
  if math.floor(sum / 2^24) ~= math.floor(checksum / 2^24) or (sum - checksum - (#stored - at)) % 2^24 ~= 0 then shape = zeros .. zeros end
  local fresh = math.min(2^53, readBytes(stored, at + 10, at + 16) + (readBytes(stored, at + 17, at + 20) + read64(sections[7], 1)) * 1000)
  local expires = math.min(2^53, fresh + read64(sections[2], 1) * 1000)
  local fill = write64(readBytes(sections[6], 6, 8) + (flags % 8 >= 4 and 16733952 or 0)) -- '\255W\0'
  return '\159NS4' .. (flags % 4 >= 2 and 'n' or 'v') .. (leased and string.sub(stored, 6, 6) or '\0') .. string.sub(sections[1], 7) ..
    '\0' .. string.sub(stored, at + 10, at + 16) .. write64(fresh) .. write64(expires) .. shape ..
    string.sub(fill, 6) .. string.sub(stored, at + 28, at + 32) .. sections[5] .. '\0' .. string.sub(stored, at + 21, at + 27) ..
    (leased and string.sub(stored, 73, 96) or string.rep(zeros, 3)) .. write64(#stored - at) .. sections[3]
end

