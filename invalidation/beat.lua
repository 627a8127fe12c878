-- Publishes a message and identifies the server. A replica returns READONLY, which makes the client replace its
-- connections and so reach the current primary.
-- KEYS[1] the channel  ARGV[1] the message
-- Returns {server, seconds, microseconds, the error of INFO or '', the number of receivers}. The server is its run ID,
-- with the cluster's epoch if there is one, or '' if unknown.
local info = redis.pcall('INFO', 'server', 'replication', 'cluster')
if type(info) == 'table' and string.find(info.err or '', 'syntax') then info = redis.pcall('INFO') end -- before 7.0
if type(info) == 'string' and string.find(info, 'role:slave', 1, true) then
  return redis.error_reply('READONLY this is a replica')
end
local receivers = tostring(redis.call('PUBLISH', KEYS[1], ARGV[1]))
local time = redis.call('TIME')
if type(info) ~= 'string' then return {'', time[1], time[2], info.err or '', receivers} end
local server = string.match(info, 'run_id:(%w+)') or ''
if string.find(info, 'cluster_enabled:1', 1, true) then
  local cluster = redis.pcall('CLUSTER', 'INFO')
  server = server .. '/' .. (type(cluster) == 'string' and string.match(cluster, 'cluster_current_epoch:(%d+)') or '')
end
return {server, time[1], time[2], '', receivers}
