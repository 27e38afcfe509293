-- Adds, renews or removes one waiter's entry. `queue.rs` explains the queue.
--
-- The queue is a string of ID:ARRIVED:RENEWED entries, separated by spaces. Rewriting it sends all of
-- it to the append-only file and to each replica. So a waiter behind a live first in line changes
-- only its own RENEWED, and one for which there is no room writes nothing. All other calls rewrite
-- the queue without its expired entries, as the first in line does at each renewal.

local find, sub, match = string.find, string.sub, string.match

-- The ACL is asked first, since operators alert on refusals. The question fails on Redis 6, which
-- lacks the function, and where a command is disabled.
local function may_renew_in_place(key)
  local answered, allowed = pcall(function()
    return redis.acl_check_cmd('SETRANGE', key, '0', '') and redis.acl_check_cmd('PEXPIRE', key, '0')
  end)
  return answered and allowed
end

-- Overwrites RENEWED in the entry that contains the position `at`. Returns whether it did.
local function renew_in_place(key, text, at, stamp, lease)
  local from, to = match(text, ':%d+:()%d+()', at)
  if not from or to - from ~= #stamp or not may_renew_in_place(key) then
    return false
  end

  redis.call('SETRANGE', key, from - 1, stamp)
  -- If the first in line dies, the others' places must outlast its entry.
  redis.call('PEXPIRE', key, lease)
  return true
end

-- Whether the queue has `limit` live entries, the last of which arrived no later than `arrival`.
local function has_no_room(text, arrival, now, lease, limit)
  -- Entries differ in length by at most one digit, so most queues are too short to need counting.
  local last, arrived = match(sub(text, -64), ' (%x+:(%d+):%d+)$')
  if not last or #text + 1 < limit * #last or tonumber(arrived) > arrival then
    return false
  end

  -- Each RENEWED ends at a space or with the text. Times have the same number of digits, so they are
  -- compared as strings, which is much cheaper than parsing them.
  local too_old, too_new = string.format('%.0f', now - lease), string.format('%.0f', now + lease)
  local at = 0
  for _ = 1, limit do
    if at > #text then
      return false
    end
    at = find(text, ' ', at + 1, true) or #text + 1
    local renewed = sub(text, at - #too_old, at - 1)
    if renewed <= too_old or renewed >= too_new then
      return false
    end
  end
  return true
end

-- Each call starts here.

-- `waited` is nil if the caller leaves.
local key, id, channel = KEYS[1], ARGV[1], ARGV[2]
local lease, limit, waited = tonumber(ARGV[3]), tonumber(ARGV[4]), tonumber(ARGV[5])
local room = tonumber(ARGV[6]) or 0

local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local stamp = string.format('%.0f', now)
local text = redis.call('GET', key) or ''

-- While another waiter is first and alive, there is nobody to wake.
local old_first, first_renewed = match(text, '^(%x+):%d+:(%d+)')
if waited and old_first and old_first ~= id and math.abs(now - first_renewed) < lease then
  local at = find(text, ' ' .. id .. ':', 1, true)
  if at and renew_in_place(key, text, at, stamp, lease) then
    return 1
  elseif not at and has_no_room(text, now - waited, now, lease, limit) then
    return 1
  end
end

-- Keep the live entries of the others. One from the future expires too, since the clock may have
-- been set back. `older` counts those that a newcomer goes behind: the first in line, and all up to
-- the last that has waited longer.
local line, older, place, since = {}, 0
for entry, other, arrived, renewed in text:gmatch('((%x+):(%d+):(%d+))') do
  if other == id then
    place, since = #line, tonumber(arrived)
  elseif math.abs(now - renewed) < lease then
    line[#line + 1] = entry
    if #line == 1 or waited and arrived + waited <= now then
      older = #line
    end
  end
end

-- A caller that stays keeps its place and its time of arrival, if it has them.
local ahead = #line
if waited then
  ahead = place or older
  table.insert(line, ahead + 1, string.format('%s:%.0f:%s', id, since or now - waited, stamp))
end

if #line == 0 then
  redis.call('DEL', key)
  return 0
end
redis.call('SET', key, table.concat(line, ' ', 1, math.min(#line, limit)), 'PX', lease)

-- Wake a new first in line. The caller learns of its own turn from the reply.
local first = match(line[1], '%x+')
if first ~= id and first ~= old_first then
  redis.call('PUBLISH', channel .. first, id)
end

-- Wake those directly behind it that can share the lock, which the length of their ID shows.
for i = 1, math.min(#line, room) do
  local other = match(line[i], '%x+')
  if #other ~= #id then
    break
  elseif i > 1 then
    redis.call('PUBLISH', channel .. other, 'room')
  end
end

return math.min(ahead, 1)
