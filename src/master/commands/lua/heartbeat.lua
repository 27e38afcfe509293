-- Extends a lock whose key must have no TTL, because a master could then evict it. Its deadline is in
-- the ledger instead. With a third argument, the key gets the TTL back. The replies are `extend.lua`'s.

local key, ledger, token = KEYS[1], KEYS[2], ARGV[1]
local field, value = 'quorumlock:heartbeat:' .. key, redis.call('GET', key)

-- A server that is out of memory accepts this write, and then lets the script finish.
if value == token or (redis.call('HGET', ledger, field) or ''):match('(.*)=') == token then
  redis.call('HDEL', ledger, field)
end

if value ~= token then
  return value and 0 or -1
elseif ARGV[3] then
  return redis.call('PEXPIRE', key, ARGV[2])
end

local time = redis.call('TIME')
local deadline = time[1] * 1000 + math.floor(time[2] / 1000) + ARGV[2]
redis.call('HSET', ledger, field, token .. string.format('=%.0f', deadline))
if redis.call('PTTL', key) ~= -1 then
  redis.call('SET', key, token)
end
return 1
