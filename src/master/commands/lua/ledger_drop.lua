-- Ends a lock's entries, even if its keys were evicted. It is a part of `ledger.lua`.

local changed = {}

local function save()
  -- A server that is out of memory rejects only a script's first write, and accepts HDEL. So a
  -- reader can leave there.
  write('HDEL', changed)
  for key, text in pairs(texts) do
    if text ~= '' then
      redis.call('HSET', ledger, key, text)
    end
  end
end

-- Each call starts here.

local name, reply = name_of(ARGV[1]), lock_script()
if type(reply) == 'table' and reply.err then
  return reply
end

for i = 1, locks do
  local key = KEYS[i]
  local text = texts[key] or redis.call('HGET', ledger, key) or ''
  local from, stop = locate(text, name)

  -- A token that differs only in spaces and underscores has the same name. The key tells them apart.
  local holder = from and reply == 0 and redis.pcall('GET', key)
  if from and not (holder and type(holder) == 'string' and name_of(holder) == name) then
    texts[key] = stop - from < #text and text:sub(1, from - 1) .. text:sub(stop) or ''
    changed[#changed + 1] = key

    -- The wrapped script has found no key, and so has woken nobody.
    if reply == 0 then
      redis.pcall('PUBLISH', 'quorumlock:free:' .. key, ARGV[1])
    end
  end
end

-- In a batch, this line moves behind the last call.
save()
return reply
