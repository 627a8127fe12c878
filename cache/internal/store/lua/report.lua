-- Functions on the message and the reply of a script that removes something; see removal.go. The channel of a message can be
-- a route of package merge.

-- Returns a message that says that its script has removed nothing.
local function withNothingRemoved(message)
  return string.sub(message, 1, DETAIL.first - 1) .. NOTHING_REMOVED_DETAIL .. string.sub(message, DETAIL.last + 1)
end

-- Publishes a message with the extent of what the script has removed, unless the caller has set that. id is nil unless the
-- message ends with room for it.
-- Returns  {outcome, time, '' or why the message was not published, the id or 0, the unpublished message}
local function report(outcome, time, channel, message, extent, id)
  if string.sub(message, DETAIL.first, DETAIL.last) == DETAIL.zeros then
    if id then message = string.sub(message, 1, -ID_BYTES - 1) .. write64(id) end
    message = string.sub(message, 1, DETAIL.first - 1) .. write64(extent) .. string.sub(message, DETAIL.last + 1)
  end
  local why = publish(channel, message, time)
  return {outcome, time, why, id or 0, why ~= '' and message or nil}
end

-- Adds the result of record in history.lua to that of report.
local function withUnrecorded(reply, kind, token)
  if kind then reply[5], reply[6], reply[7] = reply[5] or '', kind, token end
  return reply
end
