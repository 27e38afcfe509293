local may = redis.acl_check_cmd
return (not may or may('SUBSCRIBE',ARGV[1]) and may('UNSUBSCRIBE',ARGV[1]) and may('PUBSUB','NUMSUB')
  and may('SCRIPT','LOAD','') and may('SCRIPT','EXISTS','') and may('TIME')) and 1 or 0
