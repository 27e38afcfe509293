"""The scripts that a redis-py client runs.

Our own keys are not in KEYS: a client would prefix them, and an ACL could refuse the whole script.
"""

import hashlib
from typing import NamedTuple


class Script(NamedTuple):
    text: str
    sha: str


def _script(text: str) -> Script:
    return Script(text, hashlib.sha1(text.encode(), usedforsecurity=False).hexdigest())


# SET NX, which respects the ledger as `ledger.lua` does, and frees a key with a lapsed
# heartbeat. It takes over a key whose value is ARGV[4]. The other arguments are the token, the
# milliseconds or '', and flags: `q` yields to the lock's queue, `r` resets the TTL of our own key,
# `s` asks for a sighting, and `u` says that the token is unique.
#
# It returns `+` if it has set the key, `=` if that was ours, or else `-`; and then the key as it is
# stored, percent-encoded. A denial has the key only if the library could wait for it.
# A *sighting* follows a grant: `RUN_ID REPLICATION_ID OFFSET MARKER`.
# What the ACL forbids is `!` there, and what the server refuses otherwise is `?`.
ACQUIRE = _script(r"""
local key, token, ttl, flags, claim = KEYS[1], unpack(ARGV)

local function read(...)
  if select(2, pcall(redis.acl_check_cmd, ...)) == false then return '!' end
  local reply = redis.pcall(...) or ''
  if type(reply) == 'string' then return reply end
end

local function field(info, name)
  if not info or info == '!' then return info or '?' end
  local _, colon = info:find('\n' .. name .. ':', 1, true)
  return colon and info:match('^%S*', colon + 1) or ''
end

local function set(condition)
  if ttl == '' then return redis.call('set', key, token, condition) end
  return redis.call('set', key, token, condition, 'px', ttl)
end

local function has_waiters()
  return (read('get', 'quorumlock:queue:' .. key) or ''):find(':')
end

local function has_passed(deadline)
  local time = redis.pcall('time')
  return not time.err and time[1] * 1000 + time[2] / 1000 >= tonumber(deadline)
end

local function has_evicted_holder()
  local entries = read('hget', 'quorumlock:ledger', key) or ''
  for holder, deadline in entries:gmatch(' ([^ ]*):(%d+)') do
    if holder ~= token and not has_passed(deadline) then return true end
  end
end

-- Returns whether the key is still there.
local function check_heartbeat(value)
  local field = 'quorumlock:heartbeat:' .. key
  local holder, deadline = (read('hget', 'quorumlock:ledger', field) or ''):match('(.*)=(%d+)$')
  if holder ~= value or not has_passed(deadline) then return true end
  redis.call('del', key)
  redis.pcall('hdel', 'quorumlock:ledger', field)
end

local quoted = key:gsub('[^!-$&-~]', function(c) return string.format('%%%02x', c:byte()) end)
local value, outcome = redis.pcall('get', key), '='
if value == token and (claim == token or flags:find('u')) then
  -- A call that the client has repeated must not undo an extension.
  local left = redis.call('pttl', key)
  if ttl == '' or left == -1 or flags:find('r') and left < tonumber(ttl) then set('xx') end
elseif claim and value == claim then
  set('xx')
elseif value and redis.pcall('pttl', key) == -1 and check_heartbeat(value) then
  set('nx') -- It raises the error of a server that rejects writes.
  return '-'
elseif flags:find('q') and has_waiters() or has_evicted_holder() or not set('nx') then
  return '-' .. quoted
else
  outcome = '+'
end
if not flags:find('s') then return outcome .. quoted end

local run_id, replication = field(read('info', 'server'), 'run_id'), read('info', 'replication')
local offset = field(replication, 'second_repl_offset')
if offset ~= '-1' then read('get', 'quorumlock:lineage') end -- That delays its eviction.
local marker = (read('get', 'quorumlock:member') or '?'):match('^[ -~]*')
local lineage = field(replication, 'master_replid')
return table.concat({outcome .. quoted, run_id, lineage, offset, marker}, ' ')
""")

# Reads or writes the records for `_native.judge`, if the marker is still ARGV[1]; or returns {}.
# To write, further ARGV give each key and its value. If the server refuses, it returns the reason.
RELAY = _script(r"""
local MARKER = 'quorumlock:member'

local function call(...)
  if select(2, pcall(redis.acl_check_cmd, ...)) == false then
    return {err = 'the ACL forbids it'}
  end
  return redis.pcall(...) or ''
end

local marker = call('get', MARKER)
if type(marker) == 'table' then return 'cannot read ' .. MARKER .. ': ' .. marker.err end
if marker:match('^[ -~]*') ~= ARGV[1] then return {} end
for i = 2, #ARGV, 2 do
  local refusal = call('set', ARGV[i], ARGV[i + 1]).err
  if refusal and ARGV[i] == MARKER then return refusal end
end
if ARGV[2] then return 1 end

local replies = call('time')
if replies.err then return 'cannot read its time: ' .. replies.err end
for i, name in ipairs({'member', 'lineage', 'cause'}) do
  local value = call('get', 'quorumlock:' .. name)
  replies[2 + i] = type(value) == 'string' and value:gsub('[^ -~]', '?')
end
return replies
""")
