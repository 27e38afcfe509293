-- Wraps a lock's script, and keeps the lock's entries in the ledger. `ledger.rs` has the format.
--
-- The wrapped script gets its own KEYS and ARGV. It may declare any local name, so it comes first.
-- The action is `ledger_enter.lua` or `ledger_drop.lua`.

LOCK_ONCE
local function lock_script()
LOCK_CALL
end

local locks, ledger, find = table.remove(ARGV) + 0, table.remove(KEYS), string.find

-- The fields that the script knows, with its changes. The action's `save` writes those together.
local texts = {}

-- `unpack` is limited to some thousands of values, and a set can have more keys.
local function write(command, words)
  for i = 1, #words, 512 do
    redis.call(command, ledger, unpack(words, i, math.min(i + 511, #words)))
  end
end

local function name_of(token)
  return ' ' .. (find(token, ' ', 1, true) and token:gsub(' ', '_') or token) .. ':'
end

-- Returns where the entry with this name starts in `text`, and where the next one does.
local function locate(text, name)
  local from, to, stop = 0

  -- A name also starts the entries of longer tokens: ` a:` starts ` a:1:DEADLINE`.
  repeat
    from, to = find(text, name, from + 1, true)
    stop = from and (find(text, ' ', to, true) or #text + 1)
  until not from or (find(text, ':', to + 1, true) or stop) >= stop
  return from, stop
end

ACTION
