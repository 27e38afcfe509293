local stored = redis.call('GET',KEYS[1])
local start, record = tonumber(ARGV[1]), tonumber(stored or -1)
if not record then return redis.error_reply('ERR the record of the period is not a number') end
if record>=tonumber(ARGV[3]) then return 1 end
local time = redis.call('TIME')
local now = time[1]*1000+math.floor(time[2]/1000)
if start>now+ARGV[2] then return -1 end
if ARGV[4]=='write' then redis.call('SET',KEYS[1],ARGV[1]) end
if ARGV[4]=='watch' and not stored then redis.call('SET',KEYS[1],string.format('%.0f',-now)) end
return stored or ''
