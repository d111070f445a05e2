-- Runs a script, and turns what it returns into a flat list for Python.

local core = ...
local charge, charge_characters = core.charge, core.charge_characters
local error, rawget, tostring, type = error, rawget, tostring, type
local min, select, unpack, xpcall = math.min, select, unpack, xpcall
local base, globals, host = core.base, core.globals, core.host

local DEPTH_MAX = 100 -- Redis ends at the size of its stack, which no client could read.
local AT_ONCE = core.values_at_once
local REPLY_BYTES_PER_UNIT = 64 -- A string may be in the reply many times, and each one takes memory then.

-- `core.redis_version` exists from Redis 7.4 on.
local FORMAT_END = core.redis_version and "\0" or ":" -- Of a verbatim string (`lua/values.py`).
local NO_TEXT = core.redis_version and "ERR unknown error" or "ERR the script raised a table without the field err"

-- `true` in the list means that a kind follows. All other values are strings and numbers.
local list, length

local function send_on()
  for first = 1, length, AT_ONCE do
    host.collect(unpack(list, first, min(first + AT_ONCE - 1, length)))
  end
  length = 0
end

local function put(kind, value)
  if type(value) == "string" then charge_characters(#value) end
  list[length + 1], list[length + 2], list[length + 3] = true, kind, value
  length = length + 3
  if length >= AT_ONCE then send_on() end
end

-- Python would get -0 as the integer 0.
local put_double = not core.redis_version and put or function(kind, value)
  return put(kind, value == 0 and 1 / value < 0 and "-0" or value)
end

local function put_plain(value)
  length = length + 1
  list[length] = value
  if length >= AT_ONCE then send_on() end
end

local add

local function add_entries(kind, contents, with_values, depth)
  local count = 0
  for _ in base.pairs(contents) do count = count + 1 end
  put(kind, count)
  for key, value in base.pairs(contents) do
    add(key, depth)
    if with_values then add(value, depth) end
  end
end

-- An array ends at the first nil. Most arrays have only strings and numbers, which need no second look.
local function add_array(contents, depth)
  if length + 3 >= AT_ONCE then send_on() end
  local header, count, bytes = length + 3, 0, 0
  list[header - 2], list[header - 1] = true, "array"
  local value = rawget(contents, 1)
  while value ~= nil and count < AT_ONCE do
    local kind = type(value)
    if kind == "string" then
      bytes = bytes + #value
    elseif kind ~= "number" then
      break
    end
    count = count + 1
    list[header + count] = value
    value = rawget(contents, count + 1)
  end
  if bytes > REPLY_BYTES_PER_UNIT then charge(bytes / REPLY_BYTES_PER_UNIT) end
  local added = count
  while value ~= nil do
    count = count + 1
    value = rawget(contents, count + 1)
  end
  list[header], length = count, header + added
  if length >= AT_ONCE then send_on() end
  for index = added + 1, count do add(rawget(contents, index), depth) end
end

-- Tables with one of these fields mean something else than an array.
local function add_table(contents, depth)
  if depth > DEPTH_MAX then error({ err = "ERR reached lua stack limit" }, 0) end
  local value = rawget(contents, "err")
  if type(value) == "string" then return put("error", value) end
  value = rawget(contents, "ok")
  if type(value) == "string" then return put("status", value) end
  value = rawget(contents, "double")
  if type(value) == "number" then return put_double("double", value) end
  value = rawget(contents, "big_number")
  if type(value) == "string" then return put("big_number", value) end
  value = rawget(contents, "verbatim_string")
  if type(value) == "table" then
    local format, text = rawget(value, "format"), rawget(value, "string")
    if type(format) == "string" and type(text) == "string" then
      return put("verbatim", format .. FORMAT_END .. text)
    end
  end
  value = rawget(contents, "map")
  if type(value) == "table" then return add_entries("map", value, true, depth + 1) end
  value = rawget(contents, "set")
  if type(value) == "table" then return add_entries("set", value, false, depth + 1) end
  return add_array(contents, depth + 1)
end

function add(value, depth)
  local kind = type(value)
  if kind == "string" then
    if #value > REPLY_BYTES_PER_UNIT then charge(#value / REPLY_BYTES_PER_UNIT) end
    put_plain(value)
  elseif kind == "number" then
    put_plain(value)
  elseif kind == "table" then
    add_table(core.contents_of(value), depth)
  elseif kind == "boolean" and core.protocol == 3 then
    put("boolean", value and 1 or 0)
  elseif value == true then
    put_plain(1)
  else
    put("null", 0)
  end
end

-- Turn a value into what Python gets: itself, or true, the length of a list, and the list.
local function export(value)
  core.end_script()
  local kind = type(value)
  if kind == "string" or kind == "number" then return value end
  if kind == "boolean" then
    if core.protocol == 3 then return value end
    return value and 1 or nil
  end
  if kind ~= "table" then return nil end
  list, length = {}, 0
  add(value, 1)
  return true, length, unpack(list, 1, length)
end

-- Make the error of a script as Redis does: a table with the text and the line.
local function on_error(failure)
  local message = core.locate(failure)
  local frame = core.script_frame(2)
  if type(message) ~= "table" then message = { err = "ERR " .. base.tostring(message) } end
  return { err = message.err, source = frame and frame.source, line = frame and frame.currentline }
end

local end_ticks, has_overflowed, note_overflow = core.end_ticks, core.has_overflowed, host.note_overflow

-- Return the work, and then the value of the script, as `export` does. An error comes as false, its text,
-- source, line, and what stopped the script: a reason of `core.stop`, "library" if that did not load, or false.
local function finish(ok, ...)
  local spent, stopped = core.end_run()
  local least = end_ticks()
  if least > spent then spent = least end
  if has_overflowed() then note_overflow() end
  if ok and not stopped then return spent, ... end
  local is_loading = core.leave_library()
  local failure = ...
  if type(failure) ~= "table" then
    if failure == "not enough memory" then stopped = "memory" end
    failure = { err = "ERR " .. tostring(failure) }
  end
  local text = failure.err
  if type(text) == "number" then text = tostring(text) end
  if type(text) ~= "string" then text = NO_TEXT end
  return spent, false, text, failure.source, failure.line, stopped or is_loading and "library"
end

-- Free the memory of the runs until now, and stop the collector again.
function core.collect()
  -- The collector removes keys whose value is nil. They would come back in other places of `pairs(_G)`.
  globals.KEYS, globals.ARGV = false, false
  core.native.collectgarbage("collect")
  core.native.collectgarbage("stop")
end

local begin, reset_libraries, seed_random = core.begin, core.libraries.reset, core.seed
local limit_memory, reset_stand_ins = host.limit_memory, core.reset_stand_ins

-- What Python wants to run: a compiled script, or a library and the name of a function.
local compiled, called, keys, arguments

local function run_script()
  return export(compiled())
end

local function run_function()
  return export(core.find_function(compiled, called)(keys, arguments))
end

local function run_library()
  return export(core.describe_library(compiled))
end

local function run(work, seed)
  core.protocol = 2
  seed_random(seed)
  reset_libraries()
  if reset_stand_ins then reset_stand_ins() end
  limit_memory()
  begin(work, seed)
  if called == nil then
    globals.KEYS, globals.ARGV = keys, arguments
    return finish(xpcall(run_script, on_error))
  end
  globals.KEYS, globals.ARGV = nil, nil
  return finish(xpcall(called and run_function or run_library, on_error))
end

-- Run a script (`name` is nil), a function of a library, or the library itself (`name` is false).
function core.run_with(chunk, name, work, seed, key_table, argument_table)
  compiled, called, keys, arguments = chunk, name, key_table, argument_table
  return run(work, seed)
end

-- Do the same with a few arguments. The first `count` of them are the keys.
function core.run(chunk, name, work, seed, count, ...)
  compiled, called = chunk, name
  if count == 1 then
    keys, arguments = { (...) }, { select(2, ...) }
  elseif count == 0 then
    keys, arguments = {}, { ... }
  else
    local all = { ... }
    keys, arguments = {}, {}
    for index = 1, count do keys[index] = all[index] end
    for index = count + 1, #all do arguments[index - count] = all[index] end
  end
  return run(work, seed)
end
