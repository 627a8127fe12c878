-- Tries the commands that servers restrict in scripts. It does not access its key, which only routes the call.
-- Returns  {the server's run id; the errors of INFO, TIME and PUBLISH}, each '' if there is none
local channel = ARGV[1] -- or ''

local function failure(reply) return type(reply) == 'table' and reply.err or '' end
local info = redis.pcall('INFO', 'server')
return {
  type(info) == 'string' and string.match(info, 'run_id:(%w+)') or '', failure(info), failure(redis.pcall('TIME')),
  channel ~= '' and failure(redis.pcall('PUBLISH', channel, '')) or '',
}
