local n, tokens = #KEYS/3, {}
for i=1,n do
  if redis.call('PTTL',KEYS[i])~=-2 then return i end
end
for i=1,n do
  local counter, floor = redis.call('GET',KEYS[n+i]), redis.call('GET',KEYS[2*n+i]) or ARGV[4]=='1' and '0'
  counter = counter or floor or ARGV[5] or '0'
  if not (counter:find('^%d+$') and (floor or '0'):find('^%d+$')) then return {err='ERR the fencing counter is not an integer'} end
  tokens[i] = math.max(counter, floor or 0, ARGV[3] or 0)+1
  if tokens[i]>=2^53 then return {err='ERR the fencing counter has run out'} end
  local text = string.format('%.0f',tokens[i])
  if floor and redis.call('PTTL',KEYS[n+i])~=-1 then
    redis.call('SET',KEYS[2*n+i],text)
    redis.call('SET',KEYS[n+i],text,'PX',ARGV[2])
  else
    redis.call('SET',KEYS[n+i],text)
    if floor then tokens[i] = -tokens[i] end
  end
end
for i=1,n do redis.call('SET',KEYS[i],ARGV[1],'NX','PX',ARGV[2]) end
return tokens
