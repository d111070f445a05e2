-- Libraries of functions. A library is loaded again for each call, so that it keeps nothing between calls:
-- nodes that started at different times would have kept different things.

local core = ...
local raise, select, tostring, type = core.raise, select, tostring, type
local find, lower = string.find, string.lower
local globals, protect = core.globals, core.protect

local registered, silent -- While a library is loaded: its functions, and whether it may write to the log.

local function is_text(value)
  return type(value) == "string" or type(value) == "number"
end

local FLAGS = {
  ["no-writes"] = true,
  ["allow-oom"] = true,
  ["allow-stale"] = true,
  ["no-cluster"] = true,
  ["allow-cross-slot-keys"] = true,
}

local function read_flags(value)
  if type(value) ~= "table" then
    raise("flags argument to redis.register_function must be a table representing function flags")
  end
  local flags = {}
  for index = 1, #value do
    local flag = is_text(value[index]) and lower(value[index])
    if not FLAGS[flag] then raise("unknown flag given") end
    flags[index] = flag
  end
  return core.native.concat(flags, ",")
end

local function read_text(name)
  return function(value)
    if not is_text(value) then
      raise(name .. " argument given to redis.register_function must be a string")
    end
    return tostring(value)
  end
end

local function read_callback(value)
  if type(value) ~= "function" then
    raise("callback argument given to redis.register_function must be a function")
  end
  return value
end

local READ = {
  function_name = read_text("function_name"),
  description = read_text("description"),
  callback = read_callback,
  flags = read_flags,
}

local function read_named(arguments)
  if type(arguments) ~= "table" then
    raise("calling redis.register_function with a single argument is only applicable to Lua table "
      .. "(representing named arguments).")
  end
  local found = { flags = "" }
  for name, value in core.base.pairs(arguments) do
    if type(name) ~= "string" and type(name) ~= "number" then
      raise("named argument key given to redis.register_function is not a string")
    end
    name = lower(name)
    if not READ[name] then raise("unknown argument given to redis.register_function") end
    found[name] = READ[name](value)
  end
  if not found.function_name then raise("redis.register_function must get a function name argument") end
  if not found.callback then raise("redis.register_function must get a callback argument") end
  return found
end

local function read_positional(name, callback)
  if not is_text(name) then raise("first argument to redis.register_function must be a string") end
  if type(callback) ~= "function" then
    raise("second argument to redis.register_function must be a function")
  end
  return { function_name = tostring(name), callback = callback, flags = "" }
end

local function register_function(...)
  if not registered then
    raise("redis.register_function can only be called on FUNCTION LOAD command")
  end
  local count = select("#", ...)
  if count < 1 or count > 2 then raise("wrong number of arguments to redis.register_function") end
  local found = count == 1 and read_named(...) or read_positional(...)
  local name = found.function_name
  if not find(name, "^[%w_]+$") then
    raise("Library names can only contain letters, numbers, or underscores(_) "
      .. "and must be at least one character long")
  end
  if registered[name] then raise("Function already exists in the library") end
  registered[name] = found
  registered[#registered + 1] = found
end

-- What a library sees while it is loaded.
local loading = { register_function = register_function }
for name, value in pairs(core.redis) do
  if find(name, "^LOG_") or find(name, "^REDIS_") then loading[name] = value end
end
function loading.log(...)
  if not silent then core.redis.log(...) end
end
local unknown = { __index = core.refuse_unknown }
local loading_globals = core.close_globals({ redis = protect(setmetatable(loading, unknown)) })

local view = { __index = globals }
core.library_environment = protect(setmetatable({}, view))

local function load_library(library, is_silent)
  registered, silent, view.__index = {}, is_silent, loading_globals
  library()
  local functions = registered
  registered, view.__index = nil, globals
  return functions
end

-- Load a library. Return name, description and flags of each function in a flat list.
function core.describe_library(library)
  local functions = load_library(library, false)
  local list = {}
  for _, found in ipairs(functions) do
    list[#list + 1] = found.function_name
    list[#list + 1] = found.description or false
    list[#list + 1] = found.flags
  end
  return list
end

function core.find_function(library, name)
  return load_library(library, true)[name].callback
end

-- After an error. Return whether it came while loading.
function core.leave_library()
  local is_loading = registered ~= nil
  registered, view.__index = nil, globals
  return is_loading
end
