local result = 1
for i=1,#KEYS do
  local counter = redis.call('GET',KEYS[i])
  if counter and tonumber(counter)>=tonumber(ARGV[i]) then result = -1 else redis.call('SET',KEYS[i],ARGV[i]) end
end
return result
