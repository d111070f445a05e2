-- The functions of `redis`. Python executes the commands, and never raises an error: a script could catch it,
-- and find a way through it to all of Python.

local core = ...
local charge, charge_characters, host, made = core.charge, core.charge_characters, core.host, core.made
local error, tonumber, type = error, tonumber, type
local select, tostring, unpack = select, tostring, unpack
local concat, format, min, sub = table.concat, core.strings.format, math.min, string.sub
local redis = {}
core.redis = redis

-- Redis raises tables. The handler of errors adds the position.
local function raise(text)
  error({ err = "ERR " .. text }, 0)
end
core.raise = raise

local CALL_UNITS = 20
local charge_call = core.charge_call

table.insert(core.switches, function()
  charge_call = core.shares_work and core.charge_call or charge
end)

-- Replace the function that turns a number into an argument. It gets a format, and the number.
function core.spell_numbers(spell)
  format = spell
end

local LOG_UNITS = 1000 -- A script must not fill the disk.
local LOG_BYTES_MAX = 1000

-- Python gets more values than this in portions. With ten times as many in a call, each one takes ten times as
-- long. And Lua's stack has no room for all the arguments that Redis allows.
local AT_ONCE = 100
core.values_at_once = AT_ONCE

-- Call a function of Python with the arguments of a command. Return nil and the reason if they cannot be one.
local function send(to, ...)
  charge_call(CALL_UNITS)
  local count = select("#", ...)
  if count == 0 then return nil, "refused", "Please specify at least one argument for this redis lib call" end
  local words, changed, size = { ... }, false, 0
  for index = 1, count do
    local word = words[index]
    local kind = type(word)
    if kind == "string" then
      size = size + #word
    elseif kind == "number" then
      words[index], changed = format("%.17g", word), true
    else
      return nil, "refused", "Lua redis lib command arguments must be strings or integers"
    end
  end
  charge_characters(size) -- Python copies each argument. All of them can be the same string.
  if count > AT_ONCE then
    for first = 1, count, AT_ONCE do host.collect(unpack(words, first, min(first + AT_ONCE - 1, count))) end
    return to()
  end
  if changed then return to(unpack(words, 1, count)) end
  return to(...)
end

-- Python returns a simple value, or a value and what it means. If the commands of the script have done much work,
-- "stop" and this work come in between. Instructions count, so the other cases must not pay for that test.
local function receive(raises, value, kind, text, price, units, table_price)
  if kind == nil then
    if type(value) == "string" then return made(value) end
    return value
  end
  if kind == "status" then return { ok = value } end
  if kind == "table" then
    core.raise_price(text, price)
    return value
  end
  if kind == "stop" then
    if text == nil then core.stop(value) end
    charge(text)
    return receive(raises, value, price, units, table_price)
  end
  local failure = { err = value, ignore_error_stats_update = true }
  if kind == "refused" then failure = { err = "ERR " .. text } end
  if raises then error(failure, 0) end
  return failure
end

local call = host.call
local LONG_BYTES = 1000

-- Most commands have a few arguments, which are strings.
function redis.call(...)
  local name, key, word = ...
  local count = select("#", ...)
  local few = count == 2 or count == 3 and type(word) == "string" and #word < LONG_BYTES
  if few and type(name) == "string" and type(key) == "string" and #key < LONG_BYTES then
    charge_call(CALL_UNITS)
    return receive(true, call(...))
  end
  return receive(true, send(call, ...))
end

function redis.pcall(...)
  return receive(false, send(host.call, ...))
end

function redis.acl_check_cmd(...)
  local allowed, _, refusal = send(host.is_allowed, ...)
  if refusal then raise(refusal) end
  if allowed == nil then raise("Invalid command passed to redis.acl_check_cmd()") end
  return allowed
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then raise("wrong number of arguments") end
  local text = ...
  if type(text) ~= "string" and type(text) ~= "number" then text = "" end
  charge(#tostring(text) / core.bytes_per_unit)
  return host.sha1hex(tostring(text))
end

local WRONG = "ERR wrong number or type of arguments"

function redis.status_reply(...)
  local text = ...
  if select("#", ...) ~= 1 or type(text) ~= "string" then return { err = WRONG } end
  return { ok = text }
end

function redis.error_reply(...)
  local text = ...
  if select("#", ...) ~= 1 or type(text) ~= "string" then return { err = WRONG } end
  if text:sub(1, 1) == "-" then text = text:sub(2) end
  if not text:find(" ", 1, true) then text = "ERR " .. text end
  return { err = text }
end

function redis.log(...)
  local count, level = select("#", ...), ...
  if count < 2 then raise("redis.log() requires two arguments or more.") end
  level = tonumber(level)
  if not level then raise("First argument must be a number (log level).") end
  if level < 0 or level >= 4 then raise("Invalid debug level.") end
  charge(LOG_UNITS)
  local words = {}
  for index, word in ipairs({ select(2, ...) }) do
    if type(word) == "string" or type(word) == "number" then words[#words + 1] = word end
  end
  host.log(level - level % 1, sub(concat(words, " "), 1, LOG_BYTES_MAX))
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then raise("redis.setresp() requires one argument.") end
  local version = tonumber((...))
  if version ~= 2 and version ~= 3 then raise("RESP version must be 2 or 3.") end
  core.protocol = version
  host.setresp(version)
end

-- All effects are replicated, so these change nothing.

function redis.replicate_commands()
  return true
end

function redis.set_repl(...)
  if select("#", ...) ~= 1 then raise("redis.set_repl() requires two arguments.") end
  local flags = tonumber((...)) or 0
  if flags < 0 or flags > 3 then
    raise("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
  end
end

-- Scripts cannot be debugged here.

function redis.breakpoint()
  return false
end

function redis.debug() end

redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = "7.0.15", 0x7000F
redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3

-- <charges_lua_operands>

local join = concat

function concat(words, separator) -- `redis.log` joins all of its words, and keeps the beginning.
  local text = join(words, separator)
  charge_characters(#text)
  return text
end

-- </charges_lua_operands>
