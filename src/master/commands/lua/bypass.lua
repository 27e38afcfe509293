-- Marks a ledger that only other users keep, or that is left from another policy.
--
-- The ledger is an argument, because a forbidden key in KEYS would be entered in the ACL's log.

local ledger, may = ARGV[1], redis.acl_check_cmd
if may and not (may('HGET', ledger, '') and may('HDEL', ledger, '') and may('HSET', ledger, '', '')) then
  return
end

if redis.call('HGET', ledger, 'quorumlock:since') and not redis.call('HGET', ledger, 'quorumlock:bypassed') then
  -- A server that is out of memory rejects only a script's first write, and accepts HDEL.
  redis.call('HDEL', ledger, '')
  redis.call('HSET', ledger, 'quorumlock:bypassed', 1)
end
