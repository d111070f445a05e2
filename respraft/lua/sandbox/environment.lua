-- What a script sees: one environment for all scripts, which none of them can change.

local core = ...
local base, protect = core.base, core.protect
local debug, setfenv, setmetatable, type = debug, setfenv, setmetatable, type
local loadstring, setupvalue, string_dump = loadstring, debug.setupvalue, string.dump
local limit_instructions = core.host.limit_instructions

local mathematics = {}
for name, value in pairs(math) do mathematics[name] = value end
mathematics.random, mathematics.randomseed = core.math_random, core.math_randomseed

local globals = core.globals
for name, value in pairs(base) do globals[name] = value end
globals.string = protect(core.strings)
globals.table = protect(core.tables)
globals.math = protect(mathematics)
globals.coroutine = protect(core.coroutines)
globals.redis = protect(core.redis)
for name, library in pairs(core.libraries) do
  if type(library) == "table" then globals[name] = protect(library) end
end

function core.refuse_unknown(_, name)
  if type(name) ~= "string" and type(name) ~= "number" then
    core.fail("Second argument to luaProtectedTableError must be a string or number")
  end
  core.fail("Script attempted to access nonexistent global variable '" .. name .. "'")
end

core.environment = protect(globals)
core.environment_metatable = protect({ __index = core.refuse_unknown })
globals._G = core.environment

-- Refuse the names that a table of globals lacks. With the switch, `server` is another name of its `redis`. It is
-- no key of the table, because that would change the order of `pairs(_G)` without the switch.
function core.close_globals(names)
  local missing = { __index = core.refuse_unknown }
  local with_server = setmetatable({ server = names.redis }, { __index = core.refuse_unknown })
  table.insert(core.switches, function()
    missing.__index = core.has_server and with_server or core.refuse_unknown
  end)
  return setmetatable(names, missing)
end

core.close_globals(globals)

-- `("x"):rep(3)` works, and the real metatable stays hidden.
debug.getmetatable("").__index = core.strings
core.string_metatable = protect({ __index = globals.string })

-- Compile a script. Code of a script has the environment of scripts, unless another is given.
-- `limit_instructions` is in Python (`lua/bytecode.py`).
function core.compile(source, name, environment)
  if source:byte() == 27 then source = " " .. source end -- Never load compiled code, which could do anything.
  local compiled, message = loadstring(source, name)
  if not compiled then
    core.check(message)
    return nil, message
  end
  local limited, kind = limit_instructions(string_dump(compiled))
  if kind == "stop" then core.stop(limited) end
  if not limited then return nil, "function or expression too complex" end
  compiled, message = loadstring(limited, name)
  if not compiled then
    core.check(message)
    return nil, message
  end
  setupvalue(compiled, 1, core.inserted)
  return setfenv(compiled, environment or core.environment)
end

-- Compile for Python, which needs memory to take the result.
function core.compile_for_host(source, name, environment)
  core.host.limit_memory()
  local compiled, message = core.compile(source, name, environment)
  core.host.lift_limit()
  return compiled or message
end

-- Lupa, Lua and `lua/state.py` use these strings where an allocation must not fail. So they always exist.
core.names = {
  "debug", "traceback", "POBJECT",
  "error in error handling", "C stack overflow", "cannot resume non-suspended coroutine",
  "", "OK", "status", "table", "error", "stop", "work", "memory", "host",
}

-- <charges_lua_operands>

local select, FEW_VALUES = select, 8

for _, name in ipairs({ "max", "min" }) do
  local choose = math[name]
  mathematics[name] = function(...)
    if select("#", ...) > FEW_VALUES then core.charge_coercions(select("#", ...)) end
    return choose(...)
  end
end

local compile = core.compile

function core.compile(source, name, environment)
  local compiled, message = compile(source, name, environment)
  if not compiled then return nil, message end
  setupvalue(compiled, 2, core.is_text)
  setupvalue(compiled, 3, core.removes)
  setupvalue(compiled, 4, core.charge)
  return compiled
end

-- </charges_lua_operands>
