local results = {}
for i,key in ipairs(KEYS) do
  local value, ttl = redis.pcall('GET',key), ARGV[2*i]
  if value==ARGV[2*i-1] then
    if redis.call('PTTL',key)<tonumber(ttl) then redis.call('PEXPIRE',key,ttl) end
    results[i] = 1
  else
    results[i] = type(value)=='table' and value or value and 0 or -1
  end
end
return results
