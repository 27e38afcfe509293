local channel = 'quorumlock:free:'..KEYS[1]
local count = redis.call('PUBLISH',channel,'')
if count~=0 then redis.call('PUBLISH',channel,count==1 and ARGV[1]..'!' or ARGV[1]) end
return 1
