local n = #KEYS/2
for i=1,n do
  if tonumber(redis.call('GET',KEYS[i]) or '0')<tonumber(ARGV[i]) then redis.call('SET',KEYS[i],ARGV[i]) end
end
for i=1,n do redis.call('SET',KEYS[n+i],ARGV[n+1]) end
return 1
