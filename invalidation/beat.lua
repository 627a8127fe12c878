-- Publishes a message and identifies the server. A replica returns READONLY, which makes the client replace its
-- connections and so reach the current primary. It follows the functions of package merge.
-- KEYS[1] the channel
-- ARGV    1 the message  2 for a heartbeat, the route of overdue messages, or else ''  3 the channel that marks the buses which read merged ones
-- Returns {server, seconds, microseconds, the error of INFO or '', the number of receivers, the size of the fleet}. The server is its run ID,
-- with the cluster's epoch if there is one, or '' if unknown. The size is 0 unless messages may be merged, and 'denied' without the permissions.
local info = redis.pcall('INFO', 'server', 'replication', 'cluster')
if type(info) == 'table' and string.find(info.err or '', 'syntax') then info = redis.pcall('INFO') end -- before 7.0
if type(info) == 'string' and string.find(info, 'role:slave', 1, true) then
  return redis.error_reply('READONLY this is a replica')
end
local time = redis.call('TIME')

-- Unlike a refused command, this check leaves nothing in the ACL log.
local function permitted(...)
  local known, allowed = pcall(redis.acl_check_cmd, ...)
  return allowed or not known
end

local fleet = '0'
if ARGV[2] ~= '' then
  local channel, buffer, window = parseRoute(ARGV[2])
  local flushes = permitted('GETRANGE', buffer, '0', '-1') and permitted('UNLINK', buffer)
  if flushes then
    local _, stuck = flush(channel, buffer, window, time[1] * 1000000 + time[2])
    if stuck then redis.call('PUBLISH', KEYS[1], stuck) end -- Redis refuses writes, so each bus gets a copy with its heartbeats
  end
  if flushes and permitted('APPEND', buffer, '') and permitted('PUBSUB', 'NUMSUB') then
    local counts = redis.pcall('PUBSUB', 'NUMSUB', channel, ARGV[3])
    if not failed(counts) and counts[2] == counts[4] then fleet = tostring(counts[2]) end
  else
    fleet = 'denied'
  end
end

local receivers = tostring(redis.call('PUBLISH', KEYS[1], ARGV[1]))
if type(info) ~= 'string' then return {'', time[1], time[2], info.err or '', receivers, fleet} end
local server = string.match(info, 'run_id:(%w+)') or ''
if string.find(info, 'cluster_enabled:1', 1, true) then
  local cluster = redis.pcall('CLUSTER', 'INFO')
  server = server .. '/' .. (type(cluster) == 'string' and string.match(cluster, 'cluster_current_epoch:(%d+)') or '')
end
return {server, time[1], time[2], '', receivers, fleet}
