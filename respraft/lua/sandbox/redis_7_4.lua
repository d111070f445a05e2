-- What scripts of Redis 7.4 see differently from those of 7.0. A state of a lower feature level lacks this file.

local core = ...
local charge, host, made, raise, redis = core.charge, core.host, core.made, core.raise, core.redis
local floor, modf, select, tonumber, type = math.floor, math.modf, select, tonumber, type
local byte, find, format, sub = string.byte, string.find, string.format, string.sub

redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = core.redis_version, 0
for part in string.gmatch(core.redis_version, "%d+") do
  redis.REDIS_VERSION_NUM = redis.REDIS_VERSION_NUM * 256 + part
end

-- The arguments of commands.

local DOUBLE_UNITS = 50 -- Python finds the shortest digits.

core.spell_numbers(function(_, number)
  if number % 1 == 0 and number < 2 ^ 53 and number > -2 ^ 53 then
    return (made(format("%d", number)))
  end
  if number ~= number then return core.base.tostring(number) end
  charge(DOUBLE_UNITS)
  return (made(host.format_double(number)))
end)

-- These functions cut off the fraction of their first argument. A NaN is out of each range.

local function whole(value)
  local number = tonumber(value)
  return number and (number == number and modf(number) or -1)
end

local log, set_repl, setresp = redis.log, redis.set_repl, redis.setresp

function redis.log(...)
  local level = whole((...))
  if not level or select("#", ...) < 2 then return log(...) end
  if level < 0 or level > 3 then raise("Invalid log level.") end
  return log(level, select(2, ...))
end

function redis.set_repl(...)
  if select("#", ...) ~= 1 then raise("redis.set_repl() requires one argument.") end
  return set_repl(whole(...))
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then return setresp(...) end
  return setresp(whole(...))
end

-- The text ends at a zero byte, and has no line ends at its end.
local error_reply = redis.error_reply

function redis.error_reply(...)
  local text = ...
  if select("#", ...) ~= 1 or type(text) ~= "string" then return error_reply(...) end
  core.charge_characters(#text)
  local last = (find(text, "\0", 1, true) or #text + 1) - 1
  while last > 0 and (byte(text, last) == 10 or byte(text, last) == 13) do last = last - 1 end
  return error_reply(last < #text and made(sub(text, 1, last)) or text)
end

-- `os.clock` measures the counted work of the run, which is the same on every node. A unit takes about 10 ns.

local UNITS_PER_MICROSECOND = 100
local clock_units = core.clock_units

core.globals.os = core.protect({
  clock = function() return floor(clock_units() / UNITS_PER_MICROSECOND) / 1e6 end,
})
