-- Removes a token's entries from a ledger that only other users keep. `ledger.rs` has the format.
--
-- The ledger is an argument, because a forbidden key in KEYS would be entered in the ACL's log.

local token, ledger, may = ARGV[1], ARGV[2], redis.acl_check_cmd
if may and not (may('HGET', ledger, '') and may('HDEL', ledger, '') and may('HSET', ledger, '', '')) then
  return 1
end

local name = token:gsub(' ', '_')
for _, key in ipairs(KEYS) do
  local text = redis.pcall('HGET', ledger, key) or ''
  if type(text) == 'table' then
    return 0
  end

  -- `gsub` keeps an entry for which the function returns false.
  local rest = text:gsub(' ([^ ]*):%d+', function(other) return other == name and '' end)

  -- A token that differs only in spaces and underscores has the same name. The key tells them apart.
  local holder = rest ~= text and redis.call('GET', key) or token
  if rest ~= text and (holder == token or holder:gsub(' ', '_') ~= name) then
    -- A server that is out of memory rejects only a script's first write, and accepts HDEL.
    redis.call('HDEL', ledger, key)
    if rest ~= '' then
      redis.call('HSET', ledger, key, rest)
    end
  end
end
return 1
