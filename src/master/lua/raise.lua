local n = #KEYS/2
for i=1,n do
  if redis.call('GET',KEYS[i])~=ARGV[1] then return 0 end
end
for i=1,n do
  local counter = redis.call('GET',KEYS[n+i])
  if counter and tonumber(counter)>=tonumber(ARGV[1+i]) then return -1 end
end
for i=1,n do redis.call('SET',KEYS[n+i],ARGV[1+i]) end
return 1
