"""The scripts of a redis-py client: one acquires a key if the server is as it was judged.

A *sighting* is `RUN_ID REPLICATION_ID SECOND_REPL_OFFSET MARKER`. The script only compares it,
atomically with the SET; the library decides what a change means.

Our own keys are not in KEYS: a client would prefix them, and an ACL could refuse the whole script.
"""

import hashlib

DENIED, GRANTED, CHANGED, DENIED_AND_CHANGED = range(4)
# In place of a sighting: nothing is checked, or nothing matches.
ANY, NONE = "", "!"
# Where scripts cannot call INFO: each of its fields, and how a sighting begins.
REFUSED, HIDDEN = "?", "? ? ?"

# ARGV: the token; milliseconds or ''; the sighting; flags; and the token under which this attempt
# has the key already, if it does.
# Flags: `k` asks for the key after a grant, `w` after a denial; `q` also yields to its queue.
# `u` says that the token is unique. `r` says that an ACL may forbid our own keys.
# `s` asks for the server's run ID after a grant.
# Returns an outcome, alone or with the percent-encoded key and the new sighting or that run ID.
TEXT = r"""
local key, token, ttl, expected, flags, claim = KEYS[1], unpack(ARGV)

-- Returns '' for what the ACL forbids, without an entry in its log, and nil after an error.
local function read(command, argument)
  if redis.acl_check_cmd then
    if select(2, pcall(redis.acl_check_cmd, command, argument)) == false then return '' end
  elseif flags:find('r') then return '' end
  local reply = redis.pcall(command, argument) or ''
  if type(reply) == 'string' then return reply end
end

local function field(info, name)
  if not info then return '?' end
  local _, colon = info:find('\n' .. name .. ':', 1, true)
  return colon and info:match('^%S*', colon + 1) or ''
end

local function change()
  if expected == '' then return end
  local run_id, replication = field(read('info', 'server'), 'run_id'), read('info', 'replication')
  local offset = field(replication, 'second_repl_offset')
  if offset ~= '-1' then read('get', 'quorumlock:lineage') end -- That delays its eviction.
  local marker = (read('get', 'quorumlock:member') or ''):match('^[ -~]*')
  local seen = table.concat({run_id, field(replication, 'master_replid'), offset, marker}, ' ')
  return seen ~= expected and (redis.acl_check_cmd or not flags:find('r')) and seen
end

local function reply(outcome, tells_key, seen)
  if not (tells_key or seen) then return outcome end
  local function quote(c) return string.format('%%%02x', c:byte()) end
  return {outcome, tells_key and (key:gsub('[^ -$&-~]', quote)) or '', seen or ''}
end

local function set(condition)
  if ttl == '' then return redis.call('set', key, token, condition) end
  return redis.call('set', key, token, condition, 'px', ttl)
end

local value = redis.pcall('get', key)
local yields = flags:find('q') and (read('get', 'quorumlock:queue:' .. key) or '') ~= ''
if claim and value == claim then
  local seen = change()
  if seen then return reply(2, false, seen) end
  if claim ~= token or ttl == '' or redis.call('pttl', key) == -1 then set('xx') end
elseif value == token and flags:find('u') then
  -- The client has repeated a call. The holder may have extended the key since.
elseif yields or not set('nx') then
  local seen = expected == '!' and change()
  return reply(seen and 3 or 0, flags:find('w') and redis.call('pttl', key) ~= -1, seen)
else
  local seen = change()
  if seen then redis.call('del', key); return reply(2, false, seen) end
end
return reply(1, flags:find('k') ~= nil, flags:find('s') and field(read('info', 'server'), 'run_id'))
"""
SHA = hashlib.sha1(TEXT.encode(), usedforsecurity=False).hexdigest()

# Reads and writes the records for a judgement, if the marker is still ARGV[1]; or returns {}.
# To write, further ARGV give each key, its value, and milliseconds or ''. Without them, it returns
# the replies that `Clearance.from_replies` needs after INFO's.
# If the server refuses TIME or the marker, it returns the reason as a text.
RELAY_TEXT = r"""
local MARKER = 'quorumlock:member'

local function call(...)
  if redis.acl_check_cmd and select(2, pcall(redis.acl_check_cmd, ...)) == false then
    return {err = 'the ACL forbids it'}
  end
  return redis.pcall(...) or ''
end

local function get(key)
  local reply = call('get', key)
  if type(reply) == 'string' then return reply end
  return reply.err:find('WRONGTYPE') and '\0' or false, reply.err
end

local marker, refusal = get(MARKER)
if not marker then return 'cannot read ' .. MARKER .. ': ' .. refusal end
if marker:match('^[ -~]*') ~= ARGV[1] then return {} end
for i = 2, #ARGV, 3 do
  local expiry = ARGV[i + 2] ~= '' and {'px', ARGV[i + 2]} or {}
  refusal = call('set', ARGV[i], ARGV[i + 1], unpack(expiry)).err
  if refusal and ARGV[i] == MARKER then return refusal end
end
if ARGV[2] then return 1 end

local replies = call('time')
if replies.err then return 'cannot read its time: ' .. replies.err end
for i, name in ipairs({'member', 'lineage', 'cause', 'flushed'}) do
  local value = get('quorumlock:' .. name)
  replies[2 + i] = value and value:gsub('[^ -~]', '?')
end
return replies
"""
RELAY_SHA = hashlib.sha1(RELAY_TEXT.encode(), usedforsecurity=False).hexdigest()

# Returns the run ID of the server that has KEYS[1], or ''.
RUN_ID_TEXT = r"""
local info = redis.pcall('info', 'server')
return type(info) == 'string' and info:match('\nrun_id:(%S*)') or ''
"""
RUN_ID_SHA = hashlib.sha1(RUN_ID_TEXT.encode(), usedforsecurity=False).hexdigest()
