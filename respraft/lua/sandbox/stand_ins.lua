-- Tables, functions and coroutines as keys ("objects").
--
-- Lua hashes an object by its address, which differs between nodes. Once it was a key, the addresses decide the
-- order of all keys of that table, when the table grows, and so `#` of a list with holes. Therefore no object
-- gets into a table here. A number stands in for it, which says when this run first used it as a key.
--
-- That slows down each `t[k]`. So only a run that has stored an object is repeated with this file.

local core = ...
local base, contents_of, native, refund = core.base, core.contents_of, core.native, core.refund
local getmetatable, next, rawget, rawset, type = debug.getmetatable, next, rawget, rawset, type
local object_keys, weigh = core.object_keys, core.weigh

local OBJECTS = { table = true, ["function"] = true, thread = true, userdata = true }
local STEP = -2 ^ -900 -- No script has multiples of this as keys, and `table.maxn` ignores them.
local CHAIN_MAX = 100 -- Lua follows so many metatables.

-- The instructions that this file adds to an operation do not count.
local READ_REFUND, OBJECT_READ_REFUND, STORE_REFUND, OBJECT_STORE_REFUND = 19, 15, 31, 35
local NEW_REFUND, WEIGH_REFUND, NEXT_REFUND, PAIRS_REFUND, RAW_REFUND = 23, 14, 22, 16, 26

local stand_ins, objects, count
local mixed -- The tables that have had an object as a key.
local has_removed, has_traversed

function core.reset_stand_ins()
  stand_ins, objects, count, mixed = {}, {}, 0, {}
  has_removed, has_traversed = false, false
  object_keys.are_ordered = not core.unordered_keys
end

-- Tell whether the last run could differ between nodes without stand-ins.
function core.needs_stand_ins()
  return has_traversed or has_removed and count > 0
end

local function new_stand_in(object)
  refund(NEW_REFUND)
  count = count + 1
  local stand_in = STEP * count
  stand_ins[object], objects[stand_in] = stand_in, object
  return stand_in
end

function object_keys.stand_in(object)
  has_traversed = true -- The libraries do not say what else they do with their table.
  return new_stand_in(object)
end

-- Follow `__index` or `__newindex`. Return the value at which Lua ends, and the function that it calls there.
local function follow(contents, stand_in, event)
  for _ = 1, CHAIN_MAX do
    local metatable = getmetatable(contents)
    local handler = metatable and rawget(metatable, event)
    if handler == nil or type(contents) == "table" and rawget(contents, stand_in) ~= nil then return contents end
    if type(handler) == "function" then return contents, handler end
    contents = handler
  end
end

-- Return the key for reading. The object itself is in no table, so Lua passes it on to a function `__index`.
local function key_to_read(contents, object, stand_in)
  refund(OBJECT_READ_REFUND)
  if getmetatable(contents) == nil then return stand_in end
  local _, handler = follow(contents, stand_in, "__index")
  return handler and object or stand_in
end

-- Do `contents[object] = value`. Lua would add the key even to a table that passes it on to `__newindex`.
local function store(contents, object, value)
  refund(OBJECT_STORE_REFUND)
  local stand_in, handler = stand_ins[object] or new_stand_in(object), nil
  local target = contents
  if getmetatable(contents) then target, handler = follow(contents, stand_in, "__newindex") end
  if handler then
    handler(target, object, value)
  elseif type(target) == "table" then
    mixed[target] = true
    rawset(target, stand_in, value)
  elseif target == nil then
    core.fail("loop in settable")
  else
    core.fail("attempt to index a " .. type(target) .. " value")
  end
end

function core.weigh(contents, key, value, is_stored)
  if value == nil then has_removed = true end
  return weigh(contents, key, value, is_stored)
end

-- The inserted instructions call this, as they call `weigh`, and in two more ways (`lua/bytecode.py`). With a table,
-- a key and true, it returns the key to read. For a store it returns true if it has done the store itself.
function core.inserted(one, other, value, is_stored)
  if is_stored then
    refund(STORE_REFUND)
    weigh(one, other, value, true)
    local metatable = getmetatable(one)
    if value == nil or metatable and rawget(metatable, "__newindex") then has_removed = true end
    if not OBJECTS[type(other)] or type(one) ~= "table" then return false end
    store(one, other, value)
    return true
  elseif value then
    refund(READ_REFUND)
    local stand_in = stand_ins[other]
    if stand_in then return key_to_read(one, other, stand_in) end
    return other
  end
  refund(WEIGH_REFUND)
  return weigh(one, other)
end

-- The files behind this one, and the libraries, take this `next`.
function _G.next(contents, key)
  refund(NEXT_REFUND)
  if mixed[contents] then has_traversed = true end
  local found, value = next(contents, stand_ins[key] or key)
  return objects[found] or found, value
end
local next_key = _G.next
core.reset_stand_ins()

-- These call the functions of Lua themselves, so that errors have the right names (`place` in `base.lua`).

function base.next(contents, key)
  refund(PAIRS_REFUND)
  if key == nil then core.charge_deleted() end
  if mixed[contents] then has_traversed = true end
  local found, value = next(contents_of(contents), stand_ins[key] or key)
  local object = objects[found]
  if object and not object_keys.are_ordered then core.check_order(object) end
  return object or found, value
end

function base.pairs(contents)
  core.charge_deleted()
  if type(contents) ~= "table" then next(contents) end
  if not object_keys.are_ordered then
    for key in next_key, contents_of(contents) do core.check_order(key) end
  end
  return base.next, contents, nil
end

function base.rawget(...)
  refund(RAW_REFUND / 2)
  local contents, key = ...
  if stand_ins[key] then return rawget(contents_of(contents), stand_ins[key]) end
  if not native.rawequal(contents_of(contents), contents) then
    return rawget(contents_of(contents), native.select(2, ...))
  end
  return rawget(...)
end

function base.rawset(...)
  refund(RAW_REFUND)
  core.check_writable(...)
  local contents, key, value = ...
  core.weigh(contents, key, value, true)
  if not OBJECTS[type(key)] or type(contents) ~= "table" then return rawset(...) end
  mixed[contents] = true
  return rawset(contents, stand_ins[key] or new_stand_in(key), native.select(3, ...))
end

-- <charges_lua_operands>

local weigh_store = core.weigh

function core.weigh(contents, key, value, is_stored) -- For `rawset`.
  if value == nil and key ~= "" then core.removes(contents) end -- `table.remove` has no key.
  return weigh_store(contents, key, value, is_stored)
end

-- </charges_lua_operands>
