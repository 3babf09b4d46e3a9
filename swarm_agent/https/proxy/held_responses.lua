
-- Keeps HAProxy from cutting a response that is in one buffer with an interim one. This file is appended to
-- route.lua. Over HTTP/1, HAProxy marks the buffer as the end of the message at the interim response, so
-- the final one must be complete before it leaves.
local MAX_HELD = 60000 -- bytes; a buffer with more may have no room for the rest
local MAX_HELD_MS = 5000

-- Returns the status and the headers of the final response, which may be behind interim ones.
local function read_final_head(txn)
  local status, headers = 0, {}
  for block = 0, (txn.f:internal_htx_nbblks() or 0) - 1 do
    local index = tostring(block)
    local name = txn.sf:internal_htx_blk_hdrname(index)
    if name ~= "" then
      headers[name] = (headers[name] or "") .. txn.sf:internal_htx_blk_hdrval(index):lower() .. ","
    elseif status >= 200 then
      break
    else
      status, headers = tonumber(txn.sf:internal_htx_blk_start_line(index):match("^%S+ (%d+)")) or 0, {}
    end
  end
  return status, headers
end

local function has_whole_body(txn)
  local status, headers = read_final_head(txn)
  if status == 204 or status == 304 or txn.sf:method() == "HEAD" then return true end
  local size = 0
  for block = 0, txn.f:internal_htx_nbblks() - 1 do
    local kind = txn.sf:internal_htx_blk_type(tostring(block))
    if kind == "HTX_BLK_EOT" then return true end -- follows the last chunk
    if kind == "HTX_BLK_DATA" then size = size + txn.f:internal_htx_blk_size(tostring(block)) end
  end
  if headers["transfer-encoding"] then return false end
  local length = tonumber((headers["content-length"] or ""):match("^%d+"))
  if length then return size >= length end
  return txn.res:input() <= MAX_HELD and not txn.res:may_recv() -- the body ends with the connection
end

-- Returns a result that makes the action wait for more data, until the time in this variable.
local function await_data(txn, variable, duration_ms)
  local now = txn.f:date(0, "ms")
  local deadline = txn:get_var(variable) or now + duration_ms
  if now >= deadline then return act.CONTINUE end
  txn:set_var(variable, deadline)
  act.wake_time(deadline - now)
  return act.YIELD
end

core.register_action("await_held_response", {"tcp-res"}, function(txn)
  if has_whole_body(txn) or txn.res:input() > MAX_HELD or not txn.res:may_recv() then return act.CONTINUE end
  return await_data(txn, "txn.held_until", MAX_HELD_MS)
end)

-- It is an action of its own, because HAProxy can refuse to let the previous one wait.
core.register_action("check_held_response", {"tcp-res"}, function(txn)
  if has_whole_body(txn) then return act.CONTINUE end
  if txn.res:input() <= MAX_HELD and not txn.res:may_recv() then return report_failure(txn) end
  core.set_map("@INTERIM@", txn.sf:be_name(), "-")
  return reject_response(txn, 502, "the response is too large or too slow to follow an interim response\n")
end)
