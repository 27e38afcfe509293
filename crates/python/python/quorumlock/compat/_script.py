"""The script with which a redis-py client acquires a key, unless its server is quarantined.

The library admits the server and records its restarts, in the marker that `docs/restarts.md`
describes. The script compares that marker with the running process, atomically with the SET. Its
only change to a marker is to begin a quarantine, so it takes no protection from other clients.

A *witness* is what this process last saw: `END RUN_ID LINEAGE MARKER`. `END` is the end of the
quarantine in the server's milliseconds, or 0. A marker that is lost while `RUN_ID` and `LINEAGE`
stay shows a flush or an eviction, which the default mode does not wait for.

Our own keys are not in KEYS: a client would prefix them, and an ACL could refuse the whole script.
"""

import hashlib

# The short form is for an uncontended lock on a server that is as it was last seen.
# ARGV: the token; milliseconds; and the *fingerprint*, which is `master_replid` and the marker.
# That ID changes with every restart and promotion, and sometimes without one.
# Returns 1 or 0, whether it granted, or -1 if the long form must decide.
#
# The long form's ARGV: the token; milliseconds or ''; the witness; `FLAGS MODE MAX_TTL IDLE CLAIM`.
# - FLAGS: `k` asks for the key after a grant, `w` after a denial; `q` also yields to its queue.
#   `u` says that the token is unique, so a key with it is from a call that the client has repeated.
# - MAX_TTL is the configured one in milliseconds, or 0.
# - IDLE is the age of the witness in milliseconds.
# - CLAIM is the token under which this attempt already has the key, if it does.
# Where scripts cannot call INFO, a second call passes its text last, to check the first's grant.
# Returns the lines: three digits, whether it granted, checked the server and waived a quarantine;
# the milliseconds of quarantine left; the key in hexadecimal; the fingerprint; the witness.
TEXT = r"""
local key, token, witness = KEYS[1], ARGV[1], ARGV[3]
local MARKER, LINEAGE, NOTE = 'quorumlock:member', 'quorumlock:lineage', 'quorumlock:flushed'
local QUEUE = 'quorumlock:queue:' .. key

if not ARGV[4] then
  local info = redis.call('info', 'replication')
  local _, colon = info:find('\nmaster_replid:', 1, true)
  if info:sub(colon + 1, colon + 40) .. (redis.call('get', MARKER) or '') ~= ARGV[3]
    or type(redis.pcall('get', QUEUE)) == 'string' then return -1 end
  -- Reading it keeps it from being evicted.
  if not info:find('second_repl_offset:-1', colon, true) then redis.pcall('get', LINEAGE) end
  local granted = redis.call('set', key, token, 'nx', 'px', ARGV[2])
  return (granted or redis.pcall('get', key) == token) and 1 or 0
end

local flags, mode, max_ttl, idle, claim = ARGV[4]:match('^(%l*) (%l+) (%d+) (%d+) (.*)')

local function section(name) return ARGV[5] or redis.call('info', name) end

local function field(info, name)
  local _, colon = info:find('\n' .. name .. ':', 1, true)
  return colon and info:match('^[^\r]*', colon + 1)
end

local function whole(number) return string.format('%.0f', number) end

-- Whether the server has flushed or evicted keys, and whether it has always been a primary.
local function history(promoted)
  local stats = section('stats') .. section('commandstats')
  local function ran(command) return field(stats, 'cmdstat_' .. command) end
  -- A primary that has loaded its snapshot also looks promoted.
  local replicated = promoted and field(stats, 'total_net_repl_input_bytes') ~= '0'
  return ran('flushall') or ran('flushdb') or (field(stats, 'evicted_keys') or '0') ~= '0',
    not (replicated or ran('replicaof') or ran('slaveof') or ran('failover'))
end

-- Returns the milliseconds of quarantine, whether one was waived, the fingerprint and the witness.
local function check()
  local server, replication = section('server'), section('replication')
  local run, promoted = field(server, 'run_id'), field(replication, 'second_repl_offset') ~= '-1'
  local lineage = promoted and field(replication, 'master_replid') or '-'
  local recorded = promoted and redis.pcall('get', LINEAGE)
  local marker = redis.call('get', MARKER) or ''
  if not marker:match('^[%w ]*$') then marker = 'invalid' end
  local time = redis.call('time')
  local now = time[1] * 1000 + math.floor(time[2] / 1000)
  local old_end, old_run, old_lineage, old_marker = witness:match('^(%d+) (%S+) (%S+) (.*)')
  local old_since, old_ttl = (old_marker or ''):match('^member %S+ (%d+) (%d+)$')
  local state, owner, since, ttl = marker:match('^(%l+) (%S+) (%d+) (%d+)$')
  ttl = ttl or old_ttl or max_ttl ~= '0' and max_ttl or '60000'
  local period = math.ceil(math.max(ttl, max_ttl) * 1.01) + 2
  local replaced = old_run and (old_run ~= run or promoted and old_lineage ~= lineage)
  local continuous, lenient = old_run and not replaced, mode == 'default'

  local is_own = owner == run and (not promoted or recorded == lineage or type(recorded) == 'table')
  -- Only a client that took the server for a new one writes 0.
  local mistaken = since == '0' and (replaced or old_since and old_since ~= '0')
  local admitted = state == 'member' and is_own and not mistaken
  local lost = not admitted
    and (replaced or old_since or state == 'member' or mode == 'strict' and marker == '')
  local flushed = continuous and old_since and (lost or since ~= old_since)
  local ends = 0
  if lost or admitted and tonumber(since) > now then
    -- As in the library's default mode, a flush counts only on a server with replication.
    local ignored = lenient and continuous and lost and old_end == '0' and not promoted
      and field(replication, 'connected_slaves') == '0'
    since, ends = whole(now), now + period
    local new = 'member ' .. run .. ' ' .. since .. ' ' .. ttl
    if not ignored and (state or marker == '') and redis.pcall('set', MARKER, new).ok then
      marker = new
      if promoted then redis.pcall('set', LINEAGE, lineage) end
    end
  elseif admitted and tonumber(since) > 1 or mode == 'strict' and state == 'seen' then
    ends = since + period
  end

  local waived = false
  if lenient and ends > now then
    -- The note tells processes without a witness when this quarantine ends for them.
    local subject, note, due = run .. ' ' .. since .. ' ', redis.pcall('get', NOTE), ends
    local uptime = (field(server, 'uptime_in_seconds') - 1) * 1000
    local after_start = now - uptime + period
    if type(note) == 'string' and note:sub(1, #subject) == subject then
      due = tonumber(note:sub(#subject + 1))
    elseif not continuous and (not replaced or uptime <= tonumber(idle)) then
      local has_flushed, is_primary = history(promoted)
      if has_flushed and is_primary then due = after_start end
    end
    if continuous then
      -- Otherwise another client may know of a restart that looked like a first start to this one.
      local is_explained = lost or since == old_since or history(promoted)
      due = math.min(due, math.max(old_end, is_explained and 0 or after_start))
    end
    if due < ends then
      if marker:find(subject, 1, true) then
        redis.pcall('set', NOTE, subject .. whole(due), 'px', whole(ends - now))
      end
      ends, waived = due, due <= now and (flushed or not continuous)
    end
  end
  if ends <= now then ends = 0 end
  local is_usable = ends == 0 and field(replication, 'role') == 'master'
  local id = is_usable and not ARGV[5] and field(replication, 'master_replid')
  local seen = table.concat({whole(ends), run, lineage, marker}, ' ')
  return math.max(0, ends - now), waived, id and id .. marker or '', seen
end

local granted = false
local value = redis.pcall('get', key)
local is_ours = claim ~= '' and value == claim or flags:find('u') and value == token
if is_ours then redis.call('del', key) end
if is_ours or not (ARGV[5] or flags:find('q') and type(redis.pcall('get', QUEUE)) == 'string') then
  if ARGV[2] == '' then granted = redis.call('set', key, token, 'nx')
  else granted = redis.call('set', key, token, 'nx', 'px', ARGV[2]) end
end

-- As in the library, a server that lacks or forbids what the check needs is not quarantined.
local checked, left, waived, fingerprint, seen = false
if mode ~= 'off' then checked, left, waived, fingerprint, seen = pcall(check) end
if not checked then left, waived, fingerprint, seen = 0, false, '', witness end
if not granted then left = 0 elseif left > 0 then granted = false; redis.call('del', key) end

local tells_key = granted and flags:find('k')
  or not granted and left == 0 and flags:find('w') and redis.call('pttl', key) ~= -1
local hex = tells_key and key:gsub('.', function(c) return string.format('%02x', c:byte()) end)
local function digit(flag) return flag and 1 or 0 end
local verdict = digit(granted) .. digit(checked) .. digit(waived)
local lines = {verdict, whole(left), hex or '', fingerprint, seen}
return table.concat(lines, '\n')
"""
SHA = hashlib.sha1(TEXT.encode(), usedforsecurity=False).hexdigest()
