-- A buffer is a message of the kind mergedMessage; see invalidation/message.go. BUFFER_TIME is the server's time at which it was
-- created, in microseconds. No function here fails: if Redis refuses a command on the buffer, the message is published directly.
local function failed(reply) return type(reply) == 'table' and reply.err end

-- Returns the channel, buffer and window of a route. A plain channel ends with a brace, and has neither.
local function parseRoute(route)
  if string.byte(route, -1) == CLOSING_BRACE then return route end
  local names, length, window = string.match(route, '^(.*) (%d+) (%d+)$')
  if not names then return route end
  return string.sub(names, 1, length + 0), string.sub(names, length + 1), window + 0
end

-- Appends to a buffer with a command that the documented ACL allows. Returns the new size, or an error.
local function append(buffer, text)
  local size = redis.pcall('SETRANGE', buffer, 0, '')
  return failed(size) and size or redis.pcall('SETRANGE', buffer, size, text)
end

-- Publishes and removes a buffer that has reached an age, followed by an optional suffix. Returns 'absent', 'young', 'published', 'unreadable', or else 'stuck' and the
-- contents. t is the server's time.
local function flush(channel, buffer, minAge, t, suffix)
  local header = redis.pcall('GETRANGE', buffer, BUFFER_HEADER.offset, BUFFER_HEADER.lastOffset)
  if failed(header) then return 'unreadable' end
  if header == '' then return 'absent' end
  local age = t - (tonumber(string.sub(header, BUFFER_TIME.first)) or 0) -- negative if the clock was set back
  if age >= 0 and age < minAge then return 'young' end

  local contents = redis.call('GETRANGE', buffer, 0, -1)
  if failed(redis.pcall('UNLINK', buffer)) then return 'stuck', contents end
  if not failed(redis.pcall('PUBLISH', channel, contents .. (suffix or ''))) then return 'published' end
  append(buffer, contents) -- for a script that may publish
  return 'stuck', contents
end

-- Publishes a message or appends it to the buffer of its route, unless the route is empty. Scripts do this last, so that a missing
-- permission affects nothing else. Returns '' or why the message was not published.
local function publish(route, message, t)
  if route == '' then return '' end
  local channel, buffer, window = parseRoute(route)
  if window == 0 then
    flush(channel, buffer, 0, t)
  elseif window then
    local n = #message
    local framed = string.char(0, math.floor(n / 65536), math.floor(n / 256) % 256, n % 256) .. message
    local state = flush(channel, buffer, window, t, framed)
    if state == 'published' then return '' end
    if state == 'absent' or state == 'young' then
      local header = state == 'absent' and MERGED_PREFIX .. string.format(BUFFER_TIME_FORMAT, t) or ''
      local size = append(buffer, header .. framed)
      if failed(size) or size >= MAX_BUFFER_BYTES then flush(channel, buffer, 0, t) end
      if not failed(size) then return '' end
    end
  end
  return failed(redis.pcall('PUBLISH', channel, message)) or ''
end

