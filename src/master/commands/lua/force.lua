local value = redis.call('GET',KEYS[1])
if not value then return false end
local ttl = redis.call('PTTL',KEYS[1])
local is_token = #value==32 and value:sub(13,17):find('^4...[89ab]') and not value:find('[^0-9a-f]')
if ttl<0 or not (is_token or value:sub(1,18)=='quorumlock:shared ') then return 0 end
if ARGV[1] then redis.call('DEL',KEYS[1]) end
return {value,ttl}
