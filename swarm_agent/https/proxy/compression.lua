
-- Decides which responses of a compressing backend stay as they are. This file is appended to route.lua.
-- HAProxy chooses before any http-response rule runs, and skips a response that has an encoding. A
-- tcp-response rule therefore adds a false encoding, which an http-response rule removes.
local MIN_COMPRESSED = 512
local COMPLETION_MS = 50
local TEXT_TYPES = {}
for kind in ("@TEXT_TYPES@"):gmatch("%S+") do TEXT_TYPES[kind] = true end
-- These describe the task's own bytes, or mark a stream.
local EXEMPTING = {"content-range", "content-digest", "repr-digest", "digest", "content-md5", "x-accel-buffering"}

local function has_interim_response(txn) return txn.sf:internal_htx_blk_start_line("0"):find("^%S+ 1") end

local function is_compressible(txn, status, headers)
  -- HAProxy can take the end of an interim response for that of the final one.
  if has_interim_response(txn) then return false end
  if status < 200 or status > 203 or headers["content-encoding"] then return false end
  if (headers["cache-control"] or ""):find("no-transform", 1, true) then return false end
  for _, name in ipairs(EXEMPTING) do
    if headers[name] then return false end
  end
  return TEXT_TYPES[(headers["content-type"] or ""):match("^[^;, ]*")]
end

local function is_complete(txn)
  local has_end = txn.f:internal_htx_has_eom()
  return has_end == true or has_end == 1 -- a number before HAProxy 3.1
end

-- Gives a response without a length a moment to end. One that does not may be a stream.
core.register_action("await_completion", {"tcp-res"}, function(txn)
  if is_complete(txn) or not txn.res:may_recv() or txn.res:is_full() then return act.CONTINUE end
  local status, headers = read_final_head(txn)
  if headers["content-length"] or not is_compressible(txn, status, headers) then return act.CONTINUE end
  return await_data(txn, "txn.complete_by", COMPLETION_MS)
end)

core.register_action("choose_encoding", {"tcp-res"}, function(txn)
  local status, headers = read_final_head(txn)
  if status < 200 or status > 203 or headers["content-encoding"] then return act.CONTINUE end
  local length = tonumber((headers["content-length"] or ""):match("^%d+"))
    or (is_complete(txn) and txn.res:input())
  local varies = length and length >= MIN_COMPRESSED and is_compressible(txn, status, headers)
  if varies and txn:get_var("txn.accepts_gzip") then
    txn:set_var("txn.encoding", "gzip")
  else
    txn:set_var("txn.encoding", varies and "declined" or "exempt")
    txn.http:res_add_header("content-encoding", "identity")
  end
  return act.CONTINUE
end)
