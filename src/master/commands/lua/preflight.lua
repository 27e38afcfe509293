-- preflight
if redis.call('PTTL',KEYS[1])==-2 then redis.call('PEXPIRE',KEYS[1],1) else redis.call('SET',KEYS[1],'','NX','PX',1) end
return 0
