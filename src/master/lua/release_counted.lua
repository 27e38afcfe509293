if redis.call('GET',KEYS[1])==ARGV[1] then
  redis.call('DEL',KEYS[1])
  local channel = 'quorumlock:free:'..KEYS[1]
  local count = redis.pcall('PUBLISH',channel,'')
  if count~=0 then redis.pcall('PUBLISH',channel,count==1 and ARGV[1]..'!' or ARGV[1]) end
  return 1
end
return 0
