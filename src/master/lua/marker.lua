-- Applies one operation to the restart marker and returns the result.
-- KEYS[1] the marker
-- ARGV[1] look, claim, commit, quarantine, seen or admit
-- ARGV[2] the expected run_id, empty for any
-- ARGV[3] the maximum TTL, ARGV[4] the quarantine period, both in ms
-- Returns run_id, TIME in ms, uptime in ms, 1 if it was a replica before, the marker or an empty string.
-- Servers before 7.0 replicate scripts by their text unless told otherwise, and then refuse to
-- write what depends on TIME.
if redis.replicate_commands then redis.replicate_commands() end
local info = redis.call('INFO', 'server')
local run = string.match(info, 'run_id:(%w+)')
-- The uptime is a difference of whole seconds, so it can be one too high.
local uptime = math.max(tonumber(string.match(info, 'uptime_in_seconds:(%d+)') or '0') - 1, 0) * 1000
local second = string.match(redis.call('INFO', 'replication'), 'second_repl_offset:(%-?%d+)')
local promoted = (second and second ~= '-1') and 1 or 0
local clock = redis.call('TIME')
local now = clock[1] * 1000 + math.floor(clock[2] / 1000)
local key, write, meant, ttl, span = KEYS[1], ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])
local text = redis.call('GET', key) or ''
local function put(state, since)
  text = string.format('%s %s %.0f %s', state, run, since, ttl)
  redis.call('SET', key, text)
end
local function answer()
  return {run, string.format('%.0f', now), string.format('%.0f', uptime), promoted, text}
end
if meant ~= '' and meant ~= run then return answer() end
local state, id, since, theirs = string.match(text, '^(%l+) (%S+) (%d+) (%d+)$')
if write == 'admit' then
  -- A manual admission vouches only for locks: counters stay trusted only if they were before.
  -- The time distinguishes this admission from one before a flush, so counters are restored again.
  local kept = state == 'member' and id == run and tonumber(since)
  put('member', kept and (kept == 0 or now >= kept + span) and kept or math.max(now - span, 1))
  return answer()
end
local known = state == 'seen' or state == 'fresh' or state == 'member'
if text ~= '' and (not known or #id > 40 or theirs ~= ttl) then return answer() end
since = tonumber(since or '0')
if state and since > now then
  since = now
  text = string.format('%s %s %.0f %s', state, id, since, ttl)
  redis.call('SET', key, text)
end
local own = id == run
local missing = not state or (state ~= 'member' and not own)
if write == 'claim' and (missing or state == 'seen') then
  put('fresh', now)
elseif write == 'commit' and own and state == 'fresh' then
  put('member', 0)
elseif write == 'quarantine' and (missing or not own) then
  put('member', now)
elseif write == 'quarantine' and state == 'seen' then
  put('member', since)
elseif write == 'seen' and missing then
  put('seen', promoted == 1 and now or math.max(now - uptime, 0))
elseif write == 'seen' and state == 'seen' and now >= since + span then
  put('member', since)
end
return answer()
