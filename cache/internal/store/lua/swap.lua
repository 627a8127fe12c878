-- Replaces or deletes a key if it still holds the bytes that the caller has read; see swap.go. It refuses in these cases:
--
--   SWAP_CHANGED  The key holds other bytes or another value, or a caller that has not read the key has an outdated epoch.
--   SWAP_WRITING  A writer has a live lease, and the caller yields to it.
--   SWAP_NEWER    A caller that has not read the key would replace a frame of a newer format or a higher schema.
--   SWAP_LATE     The caller has given up.
--
-- Returns  see report and withUnrecorded; the outcome is SWAP_APPLIED or a refusal
local key = KEYS[1]
local expected = ARGV[1] -- the SHA-1 of those bytes, '' if the key was absent, or UNREAD
local deadline = tonumber(ARGV[2]) -- after which the caller has given up
local yieldsToWriter = ARGV[3] == '1'
local entry = ARGV[4] -- '' to delete the key
local timing = ARGV[5] -- TIME_NEW to set all times of the entry, TIME_CONTINUED to keep that of its write, or '' to keep all
local ttl, staleFor = tonumber(ARGV[6]), tonumber(ARGV[7]) -- microseconds, or nil if the entry keeps its expiry
local route, message = ARGV[8], ARGV[9] -- the message has a sequence number, and so is always published
local historyKey = ARGV[10] -- see openHistory; unless it is '', the id of the removed value is reported
local schema, epoch = ARGV[11], ARGV[12] -- the caller's
local changeKind = ARGV[13] -- if the key holds a value
local isReplayed = ARGV[14] == '1' -- a replay repeats the removal; otherwise the token of the change takes the place of the id
local firstWrite = ARGV[15] -- for a caller that has not read the key, the fill id and epoch of the value that it must hold, or ''
local epochKey = ARGV[16] -- for such a caller, or ''; it is not declared, because a proxy may have it on another shard

local t = now()
local stored = redis.pcall('GET', key)
if failed(stored) then
  if not hasCode(stored, 'WRONGTYPE') then return stored end
  stored = false
end

-- Returns the refusal that would have followed from reading the key, or nil.
local function judgeUnread(header)
  local layout = string.byte(stored, LAYOUT.first)
  local newer = layout > LAYOUT_LEASED
  if layout == LAYOUT_COMPACT then header, newer = expand(stored, 0, SHAPE.zeros) end
  local identity = header and string.sub(header, FILL_ID.first, FILL_ID.last) .. string.sub(header, EPOCH.first, EPOCH.last)
  if firstWrite ~= '' and identity ~= firstWrite then return SWAP_CHANGED end
  if newer or header and schemaOf(header) > tonumber(schema) then return SWAP_NEWER end
  local storedEpoch = header and read64(header, EPOCH.first) or 0
  local missedInvalidateAll = storedEpoch > tonumber(epoch) and storedEpoch <= 2^53 and not isInitialEpoch(storedEpoch)
  return missedInvalidateAll and SWAP_CHANGED or nil -- an invalid value would replace a valid one
end

-- Returns the refusal, or else nil and the id of the stored value.
local function judge()
  local changed = expected ~= UNREAD and (stored and redis.sha1hex(stored) or '') ~= expected
  if t > deadline then return SWAP_LATE end
  if changed then return SWAP_CHANGED end
  local currentEpoch = epochKey ~= '' and parseEpoch(redis.pcall('GET', epochKey))
  if currentEpoch and currentEpoch > tonumber(epoch) then return SWAP_CHANGED end
  local header = stored and readHeader(key)
  if not header then return firstWrite ~= '' and SWAP_CHANGED or nil, 0 end
  if yieldsToWriter and heldByWriter(header) and read64(header, LEASE_EXPIRY.first) > t then return SWAP_WRITING end
  return expected == UNREAD and judgeUnread(header) or nil, writtenAt(header)
end

local refusal, id = judge()
local reportsID = historyKey ~= ''
if refusal then return report(refusal, t, route, message, NOTHING_REMOVED, reportsID and 0 or nil) end

local removedUpTo = t
if entry == '' then
  redis.call('UNLINK', key)
else
  local compact = string.byte(entry, LAYOUT.first) == LAYOUT_COMPACT -- its expiry counts from the time of its write
  local expires = ttl and t + ttl + staleFor or read64(entry, EXPIRES.first)
  if timing == TIME_NEW then
    local written = write64((id >= t and id < t + 1000) and id + 1 or t) -- consecutive values need distinct ids
    entry = compact and overwrite(entry, COMPACT_LOADED_AT.first, string.sub(written, -COMPACT_LOADED_AT.size))
      or overwrite(entry, LOADED_AT.first, written)
  end
  if timing ~= '' and ttl and not compact then entry = overwrite(entry, FRESH_UNTIL.first, write64(t + ttl) .. write64(expires)) end
  redis.call('SET', key, entry, 'PX', digits(math.max(1, math.ceil((expires - t) / 1000))))
  removedUpTo = t - 1 -- spares the new value
end

local unrecorded = record(historyKey, openHistory(historyKey, t), stored and changeKind or CHANGE_STORED, t)
if not isReplayed then removedUpTo, id = NOTHING_REMOVED, t end
return withUnrecorded(report(SWAP_APPLIED, t, route, message, removedUpTo, reportsID and id or nil), unrecorded, t)
