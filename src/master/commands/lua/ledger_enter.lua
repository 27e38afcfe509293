-- Enters a grant or an extension in the ledger. It is a part of `ledger.lua`.

-- The time is read once for a batch. That is after each of its calls was sent.
local takes, time, ttl, ending = TAKES, redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local fields, n = {}, 0

-- A reader's name has exactly 32 digits. Any other token that starts alike is an exclusive holder's.
local function is_reader(name)
  return #name == 41 and find(name, '^ shared%-[%da-f]+:$')
end

local function save()
  -- A server that is out of memory rejects only a script's first write, and accepts HDEL. So a
  -- holder can extend there.
  if n > 0 and not takes then
    redis.call('HDEL', ledger, '')
  end
  write('HSET', fields)
end

-- Each call starts here.

local name = name_of(ARGV[1])

-- Another holder denies a grant, in the way of the wrapped script. Readers are listed last.
for i = 1, locks do
  local text = texts[KEYS[i]] or redis.call('HGET', ledger, KEYS[i])
  if text then
    texts[KEYS[i]] = text
    for other, deadline in (takes and text or ''):gmatch('( [^ ]*:)(%d+)') do
      if is_reader(name) and is_reader(other) then
        break
      elseif other ~= name and deadline - now > 0 then
        return locks > 1 and i
      end
    end
  end
end

local reply = lock_script()
local kind = type(reply)
if not reply or kind == 'table' and reply.err
  or takes and locks > 1 and kind == 'number' and reply > 0
  or not takes and reply ~= 1
then
  return reply
end

if ttl ~= ARGV[2] then
  ttl, ending = ARGV[2], string.format('%.0f', now + ARGV[2])
end

for i = 1, locks do
  local key, entry = KEYS[i], name .. ending
  local text = texts[key]
  if text then
    -- A deadline never moves back.
    local from, stop = locate(text, name)
    if from then
      if (tonumber(text:sub(from + #name, stop - 1)) or 0) - ending > 0 then
        entry = text:sub(from, stop - 1)
      end
      text = text:sub(1, from - 1) .. text:sub(stop)
    end
    entry = is_reader(name) and text .. entry or takes and entry or entry .. text
  end
  texts[key], fields[n + 1], fields[n + 2], n = entry, key, entry, n + 2
end

-- In a batch, this line moves behind the last call.
save()
return reply
