-- Functions that derive a full header from a compact entry.

local function hasFlag(flags, flag) return flags % (2 * flag) >= flag end

-- Returns the header of the frame at a key up to its lease, or nil if there is none. That of a compact entry without a lease
-- has only the fields that writtenAt needs.
local function readHeader(key)
  local stored = readRange(key, MAGIC.offset, LEASE.lastOffset)
  if #stored < COMPACT_HEADER_BYTES or string.sub(stored, MAGIC.first, MAGIC.last) ~= MAGIC_BYTES then return nil end
  if string.byte(stored, LAYOUT.first) ~= LAYOUT_COMPACT then return #stored == LEASE.last and stored or nil end

  local flags = string.byte(stored, COMPACT_FLAGS.first)
  local kind = hasFlag(flags, COMPACT_NEGATIVE) and KIND_NEGATIVE or KIND_VALUE
  local loadedAt = '\0' .. string.sub(stored, COMPACT_LOADED_AT.first, COMPACT_LOADED_AT.last)
  local fillID = hasFlag(flags, COMPACT_WRITTEN) and WRITTEN_PREFIX .. FILL_SUFFIX.zeros or FILL_ID.zeros
  return MAGIC_BYTES .. string.char(LAYOUT_LEASED, kind) .. FLAGS.zeros .. SCHEMA.zeros .. loadedAt .. FRESH_UNTIL.zeros ..
    EXPIRES.zeros .. SHAPE.zeros .. fillID .. COMPANION_OF.zeros .. EPOCH.zeros .. LEASE.zeros
end

-- Returns the sections of a stored compact entry by id. Each is padded to 8 bytes, and nil if it is absent. If they cannot be
-- parsed, returns nil and whether they have a newer format.
local function parseSections(stored)
  local before = string.byte(stored, LAYOUT.first) == LAYOUT_LEASED and HEADER_BYTES or 0
  local sections = {}
  if not hasFlag(string.byte(stored, before + COMPACT_FLAGS.first), COMPACT_SECTIONS) then return sections end
  local at = before + COMPACT_HEADER_BYTES + 1
  while string.byte(stored, at) ~= SECTION_END do
    local id, length = string.byte(stored, at, at + 1)
    if id and id >= SECTION_COUNT then return nil, true end
    if not length or length > 8 or at + 1 + length > #stored then return nil, false end
    sections[id] = string.rep('\0', 8 - length) .. string.sub(stored, at + 2, at + 1 + length)
    at = at + 2 + length
  end
  return sections
end

-- Whether the checksum of a compact entry, which follows a number of other bytes, is the given one plus its length.
local function matchesChecksum(stored, before, checksum)
  local sum = read32(stored, before + COMPACT_CHECKSUM.first)
  local sameType = math.floor(sum / CHECKSUM_MODULUS) == math.floor(checksum / CHECKSUM_MODULUS)
  return sameType and (sum - checksum - (#stored - before)) % CHECKSUM_MODULUS == 0
end

-- Returns the header that a compact entry has or would have under a lease. It gets the given shape if the entry matches the
-- checksum. If the entry cannot be parsed, returns nil and whether it has a newer format.
local function expand(stored, checksum, shape)
  local leased = string.byte(stored, LAYOUT.first) == LAYOUT_LEASED
  local before = leased and HEADER_BYTES or 0
  local compact = string.sub(stored, before + 1, before + COMPACT_HEADER_BYTES)
  if #compact < COMPACT_HEADER_BYTES or layoutOf(compact) ~= LAYOUT_COMPACT then return nil, false end
  local sections, newer = parseSections(stored)
  if not sections then return nil, newer end
  local function section(id) return sections[id] and read64(sections[id], 1) or 0 end

  local flags = string.byte(compact, COMPACT_FLAGS.first)
  local kind = hasFlag(flags, COMPACT_NEGATIVE) and KIND_NEGATIVE or KIND_VALUE
  local leaseFlags = leased and string.byte(stored, FLAGS.first) or 0
  local schema = sections[SECTION_SCHEMA] and string.sub(sections[SECTION_SCHEMA], -SCHEMA.size) or SCHEMA.zeros

  local loadedAt = '\0' .. string.sub(compact, COMPACT_LOADED_AT.first, COMPACT_LOADED_AT.last)
  local freshMillis = read32(compact, COMPACT_FRESH_FOR.first) + section(SECTION_FRESH)
  local freshUntil = math.min(2^53, read64(loadedAt, 1) + freshMillis * 1000)
  local expires = math.min(2^53, freshUntil + section(SECTION_STALE) * 1000)

  local startBytes = FILL_ID.size - COMPACT_FILL_ID.size -- those of the fill id that the compact header lacks
  local fillStart = sections[SECTION_FILL] and read32('\0' .. string.sub(sections[SECTION_FILL], -startBytes), 1) or 0
  if hasFlag(flags, COMPACT_WRITTEN) then fillStart = fillStart + WRITTEN_SECTION end
  local fillID = string.sub(write64(fillStart), -startBytes) .. string.sub(compact, COMPACT_FILL_ID.first, COMPACT_FILL_ID.last)

  if not matchesChecksum(stored, before, checksum) then shape = SHAPE.zeros end
  local companionOf = sections[SECTION_COMPANION] or COMPANION_OF.zeros
  local epoch = '\0' .. string.sub(compact, COMPACT_EPOCH.first, COMPACT_EPOCH.last)
  local lease = leased and string.sub(stored, LEASE.first, LEASE.last) or LEASE.zeros
  local lengths = write64(#stored - before) -- it has no key, and the compact entry is its payload
  local version = sections[SECTION_VERSION] or VERSION.zeros
  return MAGIC_BYTES .. string.char(LAYOUT_LEASED, kind, leaseFlags) .. schema .. loadedAt .. write64(freshUntil) ..
    write64(expires) .. shape .. fillID .. companionOf .. epoch .. lease .. lengths .. version
end
