-- Adds, extends or removes one reader. `quorum/readers.rs` is a model of this script.
--
-- A list is the heading, followed by " TOKEN:EXPIRY" for each reader. A reader's `name` is that
-- entry without its expiry. A batch reads and writes each list once. Splitting it into entries
-- would cost several times as much as what `parse` keeps:
--
--   text    the stored list, without expired readers
--   tally   the number of readers for each expiry
--   count   the number of readers
--   cuts    the positions in `text` of the entries that have changed
--   names   the readers that have changed, which move to the end of the list
--   own     the new expiry of each of those, or false if it has left

local heading, find, match = 'quorumlock:shared', string.find, string.match

-- The parsed list of each key, or false for a key that denies readers.
local lists = {}

-- The time is read once for a batch, and an expiry is formatted again only if the TTL changes.
local now, ttl, expiry

local function is_list(value)
  return type(value) == 'string' and value:sub(1, #heading + 1) == heading .. ' '
end

local function parse(text)
  -- Each colon after the heading precedes an expiry.
  local tally, at = {}, find(text, ':', #heading, true)
  while at do
    local ends = match(text, '%d*', at + 1)
    tally[ends] = (tally[ends] or 0) + 1
    at = find(text, ':', at + 1, true)
  end

  local count, stale = 0, false
  for ends, n in pairs(tally) do
    if (tonumber(ends) or 0) >= now then
      count = count + n
    else
      tally[ends], stale = nil, true
    end
  end

  -- `gsub` keeps an entry for which the function returns false.
  if stale then
    text = text:gsub(' %S+:(%d*)', function(ends) return not tally[ends] and '' end)
  end
  return {text = text, tally = tally, count = count, cuts = {}, names = {}, own = {}}
end

local function store(key, list)
  if list.count == 0 then
    return redis.call('DEL', key)
  end

  -- Copy the text between the cuts, and append the changed readers that remain.
  local text, parts, at = list.text, {}, 1
  table.sort(list.cuts)
  for i, cut in ipairs(list.cuts) do
    parts[i] = text:sub(at, cut - 1)
    at = find(text, ' ', cut + 1, true) or #text + 1
  end
  parts[#parts + 1] = text:sub(at)
  for _, name in ipairs(list.names) do
    if list.own[name] then
      parts[#parts + 1] = name .. list.own[name]
    end
  end
  text = table.concat(parts)

  -- The key expires with its last reader.
  local last = 0
  for ends, n in pairs(list.tally) do
    if n > 0 then
      last = math.max(last, ends)
    end
  end

  -- A server that is out of memory rejects only a script's first write, and accepts PEXPIRE. So this
  -- lets a listed reader extend and leave there.
  if list.cuts[1] then
    redis.pcall('PEXPIRE', key, last - now + 1)
  end

  -- Redis 6.0 has no PXAT, and counts PX from the command rather than from the script's start.
  if redis.pcall('SET', key, text, 'PXAT', string.format('%.0f', last)).err then
    redis.call('SET', key, text, 'PX', last - now + 1)
  end
end

-- Stores the lists that have changed.
local function finish()
  for key, list in pairs(lists) do
    if list and list.names[1] then
      store(key, list)
    end
  end
end

-- Wakes the waiters for `lock`. A refusal does not fail the call.
local function wake(lock, token)
  redis.pcall('PUBLISH', 'quorumlock:free:' .. lock, token)
end

-- Each call starts here.

local key, name, op, limit = KEYS[1], ' ' .. ARGV[1] .. ':', ARGV[3], ARGV[4]
local list, joins = lists[key], op == 'join'

-- The first call for a key reads it. An exclusive holder denies the request, and so does a list of
-- waiting writers. The reply is then nil for a join, and 0 otherwise.
local value = list == nil and redis.call('GET', key)
if list == false
  or value and not is_list(value)
  or not list and KEYS[2] and is_list(redis.pcall('GET', KEYS[2]))
then
  lists[key] = false
  return not joins and 0
end

if not now then
  local time = redis.call('TIME')
  now = time[1] * 1000 + math.floor(time[2] / 1000)
end
if ttl ~= ARGV[2] then
  ttl, expiry = ARGV[2], string.format('%.0f', now + ARGV[2])
end

if not list then
  -- A first reader needs no parsing, unless the server lacks PXAT.
  if joins and not value and not redis.pcall('SET', key, heading .. name .. expiry, 'PXAT', expiry).err then
    return -1
  end

  -- Nor does an only reader that leaves. What follows its name is a number only if no entry does.
  if op == 'leave' and value and find(value, name, 1, true) == #heading + 1
    and (tonumber(value:sub(#heading + #name + 1)) or 0) >= now
  then
    redis.call('DEL', key)
    if ARGV[5] then
      wake(ARGV[5], ARGV[1])
    end
    return 1
  end

  list = parse(value or heading)
  lists[key] = list
end

-- Find the reader's expiry: from an earlier call of this batch, or else in the text.
local old, tally = list.own[name], list.tally
local at = old == nil and find(list.text, name, 1, true)
if at then
  old = match(list.text, '%d*', at + #name)
  list.cuts[#list.cuts + 1] = at
end

-- Take a listed reader out. Any other can only join, and only if there is room.
if old then
  tally[old] = tally[old] - 1
  list.count = list.count - 1
elseif not joins then
  return op == 'extend' and -1 or 0
elseif list.count >= tonumber(limit) then
  return false
end

-- Put it in again unless it leaves, and never with an earlier expiry.
local new = op ~= 'leave' and (old and old - expiry > 0 and old or expiry)
if list.own[name] == nil then
  list.names[#list.names + 1] = name
end
list.own[name] = new
if new then
  tally[new] = (tally[new] or 0) + 1
  list.count = list.count + 1
end

-- In a batch, this line moves behind the last call.
finish()

-- There is room again: for a writer, or for a reader.
if ARGV[5] and (list.count == 0 or list.count == limit - 1) then
  wake(ARGV[5], ARGV[1])
end
return joins and -list.count or 1
