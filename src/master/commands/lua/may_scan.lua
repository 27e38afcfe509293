return (not redis.acl_check_cmd or redis.acl_check_cmd('SCAN','0')) and 1 or 0
