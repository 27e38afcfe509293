if not redis.call('SET',KEYS[1],ARGV[1],'NX','PX',ARGV[2]) then return false end
local counter, floor = redis.call('GET',KEYS[2]), redis.call('GET',KEYS[3]) or ARGV[4]=='1' and '0'
if counter and not counter:find('^%d+$') or floor and not floor:find('^%d+$') then return {err='ERR the fencing counter is not an integer'} end
local token = math.max(counter or floor or ARGV[5] or 0,floor or 0,ARGV[3] or 0)+1
if token>=2^53 then return {err='ERR the fencing counter has run out'} end
local text = string.format('%.0f',token)
if not floor or counter and redis.call('PTTL',KEYS[2])==-1 then
  redis.call('SET',KEYS[2],text)
  return floor and -token or token
end
redis.call('SET',KEYS[3],text)
redis.call('SET',KEYS[2],text,'PX',ARGV[2])
return token
