-- The basic functions of Lua, without the ways out of the sandbox, and the same on every node.

local core = ...
local charge, check, error, getinfo = core.charge, core.check, error, debug.getinfo
local getmetatable, setmetatable, setfenv = getmetatable, setmetatable, setfenv
local next, rawget, rawset, select, tostring, type = next, rawget, rawset, select, tostring, type
local find, gsub, unpack, xpcall = string.find, string.gsub, unpack, xpcall
local rawequal, real_metatable, refund = rawequal, debug.getmetatable, core.refund
local base = {}
core.base = base

-- Tables that all scripts share, by the empty tables that scripts see instead.
local shared = {}

local READ_ONLY = "Attempt to modify a readonly table"

local function refuse()
  error(READ_ONLY, 2)
end

-- Return a table that shows `contents` and cannot be changed.
local function protect(contents)
  local shown = setmetatable({}, { __index = contents, __newindex = refuse })
  shared[shown] = contents
  return shown
end
core.protect = protect

function core.check_writable(value)
  if shared[value] then error(READ_ONLY, 0) end
end
local check_writable = core.check_writable

function core.contents_of(value)
  return shared[value] or value
end

-- Without the switch `orders_object_keys`, a script cannot go through keys of other types (`stand_ins.lua`).
local ORDERED = { number = true, string = true, boolean = true }

local function check_order(key)
  if not ORDERED[type(key)] then
    core.fail("a table with a " .. type(key) .. " as a key has another order on each node")
  end
end
core.check_order = check_order

function base.next(contents, key)
  if key == nil then core.charge_deleted() end
  local found, value = next(shared[contents] or contents, key)
  if found ~= nil and not ORDERED[type(found)] then check_order(found) end
  return found, value
end

function base.pairs(contents)
  core.charge_deleted()
  for key in next, shared[contents] or contents do
    if not ORDERED[type(key)] then check_order(key) end
  end
  return base.next, contents, nil
end

local TOSTRING_REFUND = 14

-- An address is not the same on every node, nor is the sign of a NaN. Redis mostly shows -nan.
function base.tostring(...)
  local value = ...
  local kind = type(value)
  if kind == "string" then return value end
  if kind == "number" then return value == value and tostring(value) or "-nan" end
  if select("#", ...) == 0 or kind == "nil" or kind == "boolean" then return core.native.tostring(...) end
  local metatable = getmetatable(value)
  if type(metatable) == "table" and rawget(metatable, "__tostring") ~= nil then
    refund(TOSTRING_REFUND)
    -- `__metatable` can show a table with `__tostring` in place of one without.
    if rawget(real_metatable(value), "__tostring") ~= nil then return tostring(value) end
  end
  return kind .. ": (nil)"
end

function base.getmetatable(...)
  local value = ...
  if type(value) == "string" then return core.string_metatable end
  if shared[value] then return value == core.environment and core.environment_metatable or nil end
  return getmetatable(...)
end

function base.setmetatable(...)
  check_writable(...)
  return setmetatable(...)
end

function base.rawget(...)
  local contents = shared[...]
  if contents then return rawget(contents, select(2, ...)) end
  return rawget(...)
end

function base.rawset(...)
  check_writable(...)
  local contents, key, value = ...
  core.weigh(contents, key, value, true)
  return rawset(...)
end

-- C counts the values with 32 bits. If they are more, it writes beyond its stack.
local VALUES_MAX = 8000

function base.unpack(...)
  local contents, first, last = ...
  if type(contents) == "table" and (first or last) then
    first, last = core.to_int(first or 1) or 0, core.to_int(last or #contents) or 0
    if last - first >= VALUES_MAX then core.fail("too many results to unpack") end
  end
  return core.charge_values(unpack(...))
end

function base.tonumber(...)
  local text = ...
  if type(text) == "string" then core.charge_characters(#text) end
  return core.native.tonumber(...)
end

-- Garbage is collected between runs, so that it cannot be noticed.
local COLLECTOR = {
  collect = 0,
  count = 64,
  restart = 0,
  setpause = 200,
  setstepmul = 200,
  step = false,
  stop = 0,
}

-- C reads an option up to its first zero byte. No option has 11 characters.
local OPTION = "^" .. ("%Z?"):rep(11)
setmetatable(COLLECTOR, {
  __index = function(_, option)
    if type(option) == "string" then return rawget(COLLECTOR, core.native.match(option, OPTION)) end
  end,
})

function base.collectgarbage(option)
  local answer = COLLECTOR[option == nil and "collect" or option]
  if answer == nil then return core.native.collectgarbage(option) end
  return answer
end

function base.gcinfo()
  return COLLECTOR.count
end

-- Compile a part of a script. Compiled code is refused: it could do anything. `compile` changes the
-- instructions.
function base.loadstring(...)
  local source, name = ...
  if type(source) ~= "string" then return core.native.loadstring(...) end
  charge(#source)
  return core.compile(source, type(name) == "string" and name or source)
end

local uncharged_loadstring = base.loadstring

-- The name becomes a part of the compiled code, and is copied for each error.
local function loadstring(...)
  local source, name = ...
  if type(source) ~= "string" then return core.native.loadstring(...) end
  if type(name) == "string" and name ~= source then charge(#name) end
  return uncharged_loadstring(...)
end

function base.load(reader, name)
  if type(reader) ~= "function" then return core.native.load(reader, name) end
  local pieces = {}
  while true do
    local piece = reader()
    if piece == nil or piece == "" then break end
    if type(piece) ~= "string" then return nil, "reader function must return a string" end
    pieces[#pieces + 1] = piece
  end
  return base.loadstring(core.native.concat(pieces), name or "=(load)")
end

-- Find the frame of the script that called a function of the sandbox. Level 1 is the caller of this function.
function core.script_frame(level, thread)
  while true do
    local info
    if thread then info = getinfo(thread, level, "Sl") else info = getinfo(level + 1, "Sl") end
    if not info or (info.what ~= "C" and info.what ~= "tail" and not find(info.source, core.own_names)) then
      return info
    end
    level = level + 1
  end
end

-- Raise an error that a C function would raise in Redis.
function core.fail(message)
  local frame = core.script_frame(2)
  if frame and frame.currentline > 0 then
    message = frame.short_src .. ":" .. frame.currentline .. ": " .. message
  end
  error(message, 0)
end

-- Errors that Lua raises without a position when they come from a C function.
local function has_no_position(message)
  return find(message, "^attempt to ") or find(message, "^invalid key to ") or message == READ_ONLY
end

local function is_overflow(message)
  return type(message) == "string" and find(message, "stack overflow", -14, true)
end

local handled = {} -- The messages of errors, as keys.

-- Tell whether a stack has overflowed since the last call.
function core.has_overflowed()
  if next(handled) == nil then return false end
  local messages = handled
  handled = {}
  for message in next, messages do
    if is_overflow(message) then return true end
  end
  return false
end

local own_position = core.own_position

-- Functions of the sandbox call C functions of Lua. In Redis, scripts call these directly. So errors get the
-- position and the names that they have there. `raised` is the frame of the C function, `called` that of our
-- function.
local function place(message, raised, called, frame)
  if type(message) ~= "string" or not raised or not called then return message end
  if #message > 1000 then return message end -- Messages of Lua are shorter.
  handled[message] = true
  message = gsub(message, own_position, "")
  if raised.what ~= "C" or raised.func == error or called.source ~= core.source then return message end
  if has_no_position(message) then return message end
  message = gsub(message, "^(bad argument #%d+ to )'[^']*'", "%1'" .. (called.name or "?") .. "'")
  if not called.name then return message end
  if called.namewhat == "method" then
    message = gsub(message, "^bad argument #(%d+)", function(number)
      return "bad argument #" .. number - 1
    end)
  end
  if not frame or frame.currentline <= 0 then return message end
  return frame.short_src .. ":" .. frame.currentline .. ": " .. message
end

-- Called by the functions that handle errors, while the stack is still there.
local function locate(message)
  return place(message, getinfo(3, "Sf"), getinfo(4, "Sn"), core.script_frame(4)), nil
end
core.locate = locate

-- Do the same for a coroutine that has ended.
function core.locate_in(thread, message)
  return place(message, getinfo(thread, 0, "Sf"), getinfo(thread, 1, "Sn"), core.script_frame(1, thread))
end

-- These functions charge for their result. If one fails, what it has joined so far lies on its stack. Only the
-- stack of a C function is the same on all nodes: the registers of a Lua function hold leftovers.
local JOINING = { [string.format] = true, [table.concat] = true }
local getlocal = debug.getlocal

-- Charge for an error that the script catches. `level` is that of `raised`, as the caller of this function counts.
local function charge_failure(message, raised, level, thread)
  if type(message) == "string" then core.charge_bytes(#message) end
  if not (raised and JOINING[raised.func]) then return end
  for index = 1, math.huge do
    local name, value
    if thread then name, value = getlocal(thread, level, index) else name, value = getlocal(level + 1, index) end
    if not name then return end
    if type(value) == "string" then core.charge_characters(#value) end
  end
end

local uncharged_locate, uncharged_locate_in = locate, core.locate_in

local function charge_and_locate(message)
  local raised = getinfo(3, "Sf")
  message = place(message, raised, getinfo(4, "Sn"), core.script_frame(4))
  charge_failure(message, raised, 3)
  return message, nil
end

local function charge_and_locate_in(thread, message)
  charge_failure(message, getinfo(thread, 0, "f"), 0, thread)
  return uncharged_locate_in(thread, message)
end

table.insert(core.switches, function()
  locate = core.charges_overhead and charge_and_locate or uncharged_locate
  core.locate_in = core.charges_overhead and charge_and_locate_in or uncharged_locate_in
  base.loadstring = core.charges_overhead and loadstring or uncharged_loadstring
  core.globals.loadstring = base.loadstring
end)

local function on_error(message)
  return locate(message), nil -- Not a tail call, so that the levels are right.
end

local function finish(ok, ...)
  if ok then return true, ... end
  local message = ...
  check(message)
  -- Redis 7 raises tables, and shows older scripts their text.
  if type(message) == "table" then
    local text = message.err
    if type(text) == "string" or type(text) == "number" then message = text end
  end
  return false, message
end

function base.pcall(...)
  if select("#", ...) == 0 then return core.native.pcall() end
  local callee = ...
  local count = select("#", ...) - 1
  if count == 0 then return finish(xpcall(callee, on_error)) end
  local arguments = { select(2, ...) }
  return finish(xpcall(function() return callee(unpack(arguments, 1, count)) end, on_error))
end

-- The call of the hook itself can overflow the stack. Lua then runs the handler of the error without hooks, so
-- nothing could stop it. Therefore the script's handler gets an overflow when the stack is unwound.
local postponed = {}
local HANDLER_REFUND = 28

local function handle_postponed()
  local handle, message = postponed.handle, postponed.message
  local ok, value = xpcall(function() return handle(message) end, on_error)
  check(value)
  if ok then return false, value end
  return false, "error in error handling"
end

local function finish_plain(ok, ...)
  if ok then return ok, ... end
  if rawequal(..., postponed) then return handle_postponed() end
  check(...)
  return ok, ...
end

function base.xpcall(...)
  if select("#", ...) < 2 then return core.native.xpcall(...) end
  local callee, handle = ...
  return finish_plain(xpcall(callee, function(message)
    check(message)
    message = locate(message)
    if is_overflow(message) then
      postponed.handle, postponed.message = handle, message
      return postponed
    end
    refund(HANDLER_REFUND)
    return handle(message)
  end))
end

for _, name in ipairs({ "assert", "error", "ipairs", "rawequal", "select", "type", "_VERSION" }) do
  base[name] = core.native[name]
end

-- <charges_lua_operands>

local removes = core.removes

function base.rawset(...)
  check_writable(...)
  local contents, key, value = ...
  if value == nil then removes(contents) end
  core.weigh(contents, key, value, true)
  return rawset(...)
end

-- Compiling a chain of `or`, `and`, `elseif` or `break` takes the square of its length (`luaK_concat` in lcode.c).
local SOURCE_BYTE_UNITS, SQUARED_BYTES_PER_UNIT = 3, 4096
local compile = uncharged_loadstring

function uncharged_loadstring(source, name)
  charge(#source * (SOURCE_BYTE_UNITS + #source / SQUARED_BYTES_PER_UNIT))
  return compile(source, name)
end

-- </charges_lua_operands>
