local time = redis.call('TIME')
local now = time[1]*1000+math.floor(time[2]/1000)
local id, lease, waited = ARGV[1], tonumber(ARGV[3]), tonumber(ARGV[5])
local text = redis.call('GET',KEYS[1]) or ''
local line, older, place, since = {}, 0
for entry,other,arrived,renewed in text:gmatch('((%x+):(%d+):(%d+))') do
  if other==id then
    place, since = #line, tonumber(arrived)
  elseif math.abs(now-renewed)<lease then
    line[#line+1] = entry
    if #line==1 or waited and arrived+waited<=now then older = #line end
  end
end
place = waited and (place or older) or #line
if waited then table.insert(line,place+1,string.format('%s:%.0f:%.0f',id,since or now-waited,now)) end
if #line==0 then
  redis.call('DEL',KEYS[1])
  return 0
end
redis.call('SET',KEYS[1],table.concat(line,' ',1,math.min(#line,tonumber(ARGV[4]))),'PX',lease)
local first = line[1]:match('%x+')
if first~=id and first~=text:match('%x+') then redis.call('PUBLISH',ARGV[2]..first,id) end
for i=1,math.min(#line,tonumber(ARGV[6]) or 0) do
  local other = line[i]:match('%x+')
  if #other~=#id then break end
  if i>1 then redis.call('PUBLISH',ARGV[2]..other,'room') end
end
return place
