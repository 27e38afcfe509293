-- Wraps a lock's script, and keeps the lock's entries in the ledger. `ledger.rs` has the format.
--
-- The wrapped script gets its own KEYS and ARGV. It may declare any local name, so this declares
-- only one before it.

-- The time is read once for a batch. That is after each of its calls was sent.
local ledger_time
LOCK_ONCE
-- Each call starts here.

local function lock_script()
LOCK_CALL
end

local action = table.remove(ARGV)
local count = tonumber(table.remove(ARGV))
local ledger = table.remove(KEYS)

-- A reader's name has exactly 32 digits. Any other token that starts alike is an exclusive holder's.
local name, reader = ' ' .. ARGV[1]:gsub(' ', '_') .. ':', '^ shared%-[%da-f]+:$'
local is_reader, takes, drops, texts = #name == 41 and name:find(reader), action == 'take', action == 'drop', {}

if not (ledger_time or drops) then
  local time = redis.call('TIME')
  ledger_time = time[1] * 1000 + math.floor(time[2] / 1000)
end

-- Another holder denies the request, in the way of the wrapped script. Readers are listed last.
for i = 1, takes and count or 0 do
  texts[i] = redis.call('HGET', ledger, KEYS[i]) or ''
  for other, deadline in texts[i]:gmatch('( [^ ]*:)(%d+)') do
    if is_reader and #other == 41 and other:find(reader) then
      break
    elseif other ~= name and deadline - ledger_time > 0 then
      return count > 1 and i
    end
  end
end

-- Only a grant or an extension is entered. A release ends the entry even if the key was evicted.
local reply = lock_script()
if type(reply) == 'table' and reply.err
  or takes and (not reply or count > 1 and type(reply) == 'number' and reply > 0)
  or action == 'keep' and reply ~= 1
then
  return reply
end

for i = 1, count do
  local key = KEYS[i]
  local text = texts[i] or redis.call('HGET', ledger, key) or ''

  -- A name also starts the entries of longer tokens: ` a:` starts ` a:1:DEADLINE`.
  local from, to, old = 0
  repeat
    from, to = text:find(name, from + 1, true)
    old = from and text:match('[^ ]*', to + 1)
  until not (old and old:find(':'))

  -- A token that differs only in spaces and underscores has the same name. The key tells them apart.
  local holder = drops and old and reply == 0 and redis.pcall('GET', key)
  if type(holder) == 'string' and ' ' .. holder:gsub(' ', '_') .. ':' == name then
    old = nil
  end

  if old then
    text = text:sub(1, from - 1) .. text:sub(to + #old + 1)
  end

  if not drops then
    local entry = name .. string.format('%.0f', math.max(ledger_time + ARGV[2], tonumber(old) or 0))
    text = is_reader and text .. entry or takes and entry or entry .. text
  end

  -- A server that is out of memory rejects only a script's first write, and accepts HDEL. So a
  -- holder can extend and release there.
  if old or not drops then
    if not takes then
      redis.call('HDEL', ledger, key)
    end
    if text ~= '' then
      redis.call('HSET', ledger, key, text)
    end
  end

  -- The wrapped script has found no key, and so has woken nobody.
  if drops and old and reply == 0 then
    redis.pcall('PUBLISH', 'quorumlock:free:' .. key, ARGV[1])
  end
end
return reply
