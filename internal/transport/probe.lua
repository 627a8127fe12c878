-- Tries the commands that servers restrict in scripts. It does not access its key, which only routes the call.
-- ARGV     1 a channel, or ''
-- Returns  {the server's run id; the errors of INFO, TIME and PUBLISH}, each '' if there is none
local function failure(reply) return type(reply) == 'table' and reply.err or '' end
local info = redis.pcall('INFO', 'server')
return {
  type(info) == 'string' and string.match(info, 'run_id:(%w+)') or '', failure(info), failure(redis.pcall('TIME')),
  ARGV[1] ~= '' and failure(redis.pcall('PUBLISH', ARGV[1], '')) or '',
}
