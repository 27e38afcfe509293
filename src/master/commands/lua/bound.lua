local n = (#KEYS-1)/2
redis.call('PEXPIRE',KEYS[#KEYS],0)
for i=1,n do
  local counter, floor = redis.pcall('GET',KEYS[i]) or '0', redis.call('GET',KEYS[n+i]) or -1
  if type(counter)=='string' and counter:find('^%d+$') and tonumber(counter)<2^53-1 then
    if tonumber(counter)>tonumber(floor) then redis.call('SET',KEYS[n+i],counter) end
    if (tonumber(redis.pcall('PTTL',KEYS[i])) or -1)==-1 then redis.call('PEXPIRE',KEYS[i],0) end
  end
end
return 1
