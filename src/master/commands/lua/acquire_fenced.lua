if not redis.call('SET',KEYS[1],ARGV[1],'NX','PX',ARGV[2]) then return false end
if ARGV[3] then redis.call('SET',KEYS[2],ARGV[3],'NX') end
return redis.call('INCR',KEYS[2])
