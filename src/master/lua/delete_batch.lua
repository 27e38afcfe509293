local results, publish = {}, ARGV[#ARGV]
for i,key in ipairs(KEYS) do
  local value = redis.pcall('GET',key)
  if value==ARGV[i] then
    results[i] = redis.pcall('DEL',key)
    if results[i]==1 and publish:sub(i,i)=='1' then
      results[i] = 1+(tonumber(redis.pcall('PUBLISH','quorumlock:free:'..key,value)) or 0)
    end
  else
    results[i] = type(value)=='table' and value or 0
  end
end
return results
