local heading, now = 'quorumlock:shared ', nil
local function is_list(value) return type(value)=='string' and value:sub(1,#heading)==heading end

local token, op = ARGV[1], ARGV[3]
local adds, value = op=='join', redis.call('GET',KEYS[1])
if value and not is_list(value) then return not adds and 0 end
if KEYS[2] and is_list(redis.pcall('GET',KEYS[2])) then return false end
if not now then
  local time = redis.call('TIME')
  now = time[1]*1000+math.floor(time[2]/1000)
end
local first = heading..token..':'
if adds and not value then
  local expiry = string.format('%.0f',now+ARGV[2])
  local reply = redis.pcall('SET',KEYS[1],first..expiry,'PXAT',expiry)
  if not reply.err then return reply end
elseif op=='leave' and value and value:sub(1,#first)==first and (tonumber(value:sub(#first+1)) or 0)>=now then
  redis.call('DEL',KEYS[1])
  if ARGV[5] then redis.pcall('PUBLISH','quorumlock:free:'..ARGV[5],token) end
  return 1
end
local list, last, own = {}, 0
for entry,reader,text in (value or ''):gmatch(' ((%S+):(%d+))') do
  local expiry = tonumber(text)
  if expiry>=now and reader==token then own = expiry
  elseif expiry>=now then list[#list+1], last = entry, math.max(last,expiry) end
end
if own then redis.call('PEXPIRE',KEYS[1],math.max(last,own)-now+1)
elseif not adds then return op=='extend' and -1 or 0
elseif #list>=tonumber(ARGV[4]) then return false end
if op~='leave' then
  own = math.max(own or 0,now+ARGV[2])
  list[#list+1], last = string.format('%s:%.0f',token,own), math.max(last,own)
end
if #list==0 then redis.call('DEL',KEYS[1])
else
  value = heading..table.concat(list,' ')
  -- Redis 6.0 has no PXAT, and counts PX from the command rather than from the script's start.
  if redis.pcall('SET',KEYS[1],value,'PXAT',string.format('%.0f',last)).err then
    redis.call('SET',KEYS[1],value,'PX',last-now+1)
  end
end
if ARGV[5] and (#list==0 or #list==ARGV[4]-1) then redis.pcall('PUBLISH','quorumlock:free:'..ARGV[5],token) end
return adds and {ok='OK'} or 1
