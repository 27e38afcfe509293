local may = redis.acl_check_cmd or function() return true end
if not (may('PUBSUB','NUMSUB') and may('SCRIPT','EXISTS','')) then return 0 end
return may('SUBSCRIBE',ARGV[1]) and may('UNSUBSCRIBE',ARGV[1]) and may('SCRIPT','LOAD','') and may('TIME') and 2 or 1
