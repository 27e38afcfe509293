local n = #KEYS/2
local function abort(set, result)
  for j=1,set do redis.pcall('DEL',KEYS[j]) end
  return result
end
for i=1,n do
  local value = redis.pcall('GET',KEYS[i])
  if type(value)=='table' and not string.find(value.err,'WRONGTYPE',1,true) then return value end
  if value then return i end
end
for i=1,n do
  local reply = redis.pcall('SET',KEYS[i],ARGV[1],'NX','PX',ARGV[2])
  if not reply or reply.err then return abort(i-1, reply or i) end
end
local counters = {}
for i=1,n do
  if ARGV[3] then redis.pcall('SET',KEYS[n+i],ARGV[3],'NX') end
  local count = redis.pcall('INCR',KEYS[n+i])
  if type(count)=='table' then return abort(n, count) end
  if count<1 or count>=2^53 then return abort(n, redis.error_reply('ERR the fencing counter has run out')) end
  counters[i] = count
end
return counters
