-- The string and table libraries. C functions do the work, and charge for what they go through.

local core = ...
local charge, native, bytes_per_unit = core.charge, core.native, core.bytes_per_unit
local charge_characters, comparison_cost = core.charge_characters, core.comparison_cost
local check_writable, made, weigh = core.check_writable, core.made, core.weigh
local getmetatable, log, max, next, rawget = getmetatable, math.log, math.max, next, rawget
local select, tonumber = select, tonumber
local tostring, type = tostring, type
local strings, tables = {}, {}
core.strings, core.tables = strings, tables

local function charge_bytes(count)
  if count > bytes_per_unit then charge(count / bytes_per_unit) end
end
core.charge_bytes = charge_bytes

-- Charge for many values at once, and return them.
local function charge_values(...)
  local count = select("#", ...)
  if count > 8 then charge(count / 8) end
  return ...
end
core.charge_values = charge_values

function strings.byte(...)
  return charge_values(native.byte(...))
end

function strings.char(...)
  return made(native.char(...))
end

-- Functions that look at each character, and the result has as many.
for _, name in ipairs({ "lower", "reverse", "upper" }) do
  local change = native[name]
  strings[name] = function(...)
    local text = change(...)
    charge_characters(#text)
    return made(text)
  end
end

function strings.sub(...)
  return made(native.sub(...))
end

strings.len = native.len

function strings.rep(...)
  local text, count = ...
  if type(text) == "number" then text = tostring(text) end
  count = tonumber(count) or 0
  if type(text) == "string" and count > 0 then
    if text == "" then return "" end -- C would count to the end.
    charge_characters(#text * count)
  end
  return made(native.rep(...))
end

local LONG_BYTES = 100 -- Few numbers are longer.
local DIGITS_PER_UNIT = 8 -- They take longer than other characters.

-- Charge for a text that was made of a format and some values.
local function charge_format(length, ...)
  local values, copied = { ... }, 0
  for index = 1, select("#", ...) do
    if type(values[index]) == "string" then copied = copied + #values[index] end
  end
  charge_characters(copied)
  charge(max(length - copied, 0) / DIGITS_PER_UNIT)
end

-- The sign of a NaN differs between processors.
local NAN = tostring(0 / 0) == "-nan" and 0 / 0 or -(0 / 0)

function strings.format(...)
  local text = made(native.format(...))
  if #text > LONG_BYTES then charge_format(#text, ...) end
  if not native.find(text, "nan", 1, true) then return text end
  local values = { ... }
  for index = 1, select("#", ...) do
    if values[index] ~= values[index] then values[index] = NAN end
  end
  return native.format(native.unpack(values, 1, select("#", ...)))
end

-- Nobody can load compiled code, so a script gets none.
function strings.dump(...)
  native.dump(...)
  return "\27Lua"
end

local uncharged_dump, getfenv = strings.dump, debug.getfenv

-- C only has to refuse wrong arguments. A function of a script is none, and may be long.
local function dump(...)
  local environment = type((...)) == "function" and getfenv((...))
  if environment ~= core.environment and environment ~= core.library_environment then native.dump(...) end
  return "\27Lua"
end

-- Tables.

-- Each element may be a number, which becomes a text.
function tables.concat(...)
  local contents, separator, first, last = ...
  if type(contents) == "table" then
    local count = (tonumber(last) or #contents) - (tonumber(first) or 1) + 1
    charge(count / 2)
    if type(separator) == "string" then charge_characters(#separator * count) end
  end
  return made(native.concat(...))
end

-- Moving an element costs a fraction of an instruction.
local MOVES_PER_UNIT = 16

local function charge_moves(contents, position)
  position = tonumber(position)
  if not position or type(contents) ~= "table" then return end
  charge((#contents - position) / MOVES_PER_UNIT)
  charge(1 - position) -- These places do not exist yet.
end

function tables.insert(...)
  local contents, position = ...
  check_writable(contents)
  if select("#", ...) > 2 then
    charge_moves(contents, position)
    core.weigh(contents, tonumber(position), true, true)
  end
  return native.insert(...)
end

function tables.remove(...)
  local contents, position = ...
  check_writable(contents)
  if position then charge_moves(contents, position) end
  weigh(contents, "", nil, true)
  return native.remove(...)
end

-- Return what it costs to compare each element of a plain list once, or nil if its elements may call the
-- script when they are compared.
local function plain_cost(contents, count)
  local kind, cost = type(contents[1]), count / 8
  if kind ~= "string" and kind ~= "number" then return nil end
  for index = 1, count do
    local value = contents[index]
    if type(value) ~= kind then return nil end
    if kind == "string" then cost = cost + comparison_cost(value, value) end
  end
  return cost
end

-- Shuffle a list, always in the same way.
local function shuffle(contents, count)
  local state = count
  for index = count, 2, -1 do
    state = state * 16807 % 2147483647
    local other = state % index + 1
    contents[index], contents[other] = contents[other], contents[index]
  end
end

-- Lua's C function takes the square of the time for a list that was made for it. So longer lists are
-- shuffled. That changes no result, because equal strings or numbers are the same.
local SHORT_LIST = 400

function tables.sort(...)
  local contents, compare = ...
  check_writable(contents)
  if type(contents) ~= "table" then return native.sort(...) end
  local count = #contents
  if type(compare) == "function" then
    -- A function in C would compare without being counted.
    native.sort(contents, function(one, other) return compare(one, other) end)
    return
  end
  if compare == nil and count > 1 then
    local cost = getmetatable(contents) == nil and plain_cost(contents, count)
    if cost then
      if count > SHORT_LIST then shuffle(contents, count) end
      charge(cost * log(count))
    end
  end
  return native.sort(...)
end

local uncharged_sort = tables.sort

-- Do what `plain_cost` does for a list that has a metatable, or is not plain. Charge for one that is not plain:
-- its function `__lt` may be one in C.
local function raw_cost(contents, count)
  local first, cost, is_plain = type(rawget(contents, 1)), count / 8, true
  for index = 1, count do
    local value = rawget(contents, index)
    local kind = type(value)
    if kind ~= first then is_plain = false end
    if kind == "string" then cost = cost + comparison_cost(value, value) end
  end
  if is_plain and (first == "string" or first == "number") then return cost end
  charge(cost * log(count))
end

local function sort(...)
  local contents, compare = ...
  check_writable(contents)
  if type(contents) ~= "table" then return native.sort(...) end
  local count = #contents
  if type(compare) == "function" then
    native.sort(contents, function(one, other) return compare(one, other) end)
    return
  end
  if compare == nil and count > 1 then
    local cost = getmetatable(contents) == nil and plain_cost(contents, count) or raw_cost(contents, count)
    if cost then
      if count > SHORT_LIST then shuffle(contents, count) end
      charge(cost * log(count))
    end
  end
  return native.sort(...)
end

table.insert(core.switches, function()
  strings.dump = core.charges_overhead and dump or uncharged_dump
  tables.sort = core.charges_overhead and sort or uncharged_sort
end)

function tables.maxn(...)
  local contents = ...
  if type(contents) ~= "table" then return native.maxn(...) end
  local largest = 0
  core.charge_deleted()
  for key in next, core.contents_of(contents) do
    if type(key) == "number" and key > largest then largest = key end
  end
  return largest
end

tables.getn, tables.setn = native.getn, native.setn

function tables.foreach(...)
  local contents, visit = ...
  if type(contents) ~= "table" or type(visit) ~= "function" then return native.foreach(...) end
  for key, value in core.base.pairs(contents) do
    local answer = visit(key, value)
    if answer ~= nil then return answer end
  end
end

function tables.foreachi(...)
  local contents, visit = ...
  if type(contents) ~= "table" or type(visit) ~= "function" then return native.foreachi(...) end
  for index = 1, #contents do
    local answer = visit(index, rawget(contents, index))
    if answer ~= nil then return answer end
  end
end

-- <charges_lua_operands>

-- C takes the lower 32 bits of a count or a position, so a larger number says nothing about its work.
local charge_coercions, to_number = core.charge_coercions, tonumber
local FEW_VALUES, INT_END = 8, 2 ^ 31

function tonumber(value)
  local number = to_number(value)
  if number and not (number >= -INT_END and number < INT_END) then core.stop("work") end
  return number
end

-- Moving a hole stores nil, which can make Lua build the table anew each time (`core.removes`). So some of the
-- moved elements are looked at.
local charge_plain_moves, PROBE_STEP = charge_moves, 256

function charge_moves(contents, position)
  charge_plain_moves(contents, position)
  position = tonumber(position)
  if not position or type(contents) ~= "table" then return end
  local last = #contents
  if position < -FEW_VALUES then core.stop("work") end
  if position < 1 or position > last + 1 then core.removes(contents) end
  if last - position < FEW_VALUES then return end
  for index = position - position % 1 + 1 + core.draw() % PROBE_STEP, last, PROBE_STEP do
    if rawget(contents, index) == nil then core.stop("work") end
  end
end

function strings.char(...)
  if select("#", ...) > FEW_VALUES then charge_coercions(select("#", ...)) end
  return made(native.char(...))
end

function strings.format(...)
  local count = select("#", ...)
  if count > FEW_VALUES then charge_coercions(count) end
  local text = made(native.format(...))
  if #text > LONG_BYTES then charge_format(#text, ...) end
  if not native.find(text, "nan", 1, true) then return text end
  local values = { ... }
  for index = 1, count do
    if values[index] ~= values[index] then values[index] = NAN end
  end
  return native.format(native.unpack(values, 1, count))
end

local ELEMENT_UNITS = 2

function tables.concat(...)
  local contents, separator, first, last = ...
  if type(contents) == "table" then
    local count = (last and tonumber(last) or #contents) - (first and tonumber(first) or 1) + 1
    charge(count * ELEMENT_UNITS)
    if type(separator) == "string" then charge_characters(#separator * count) end
  end
  return made(native.concat(...))
end

-- </charges_lua_operands>
