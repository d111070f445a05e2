-- Load the libraries into a new Lua state.
--
-- `files` has the compiled files of this folder. `charge` takes instructions from the script's budget. `made` gets
-- each new string that may have 32 bytes or more, and returns it: such strings can make Lua slow. `object_keys` says
-- what becomes of tables that are keys (`install` in `__init__.py`).

local files, charge, made, object_keys = ...

-- The files keep what they need in locals. Later they have no globals, so no script can change what they do.
local environment = setmetatable({}, { __index = _G })
setfenv(1, environment)

local BYTES_PER_INSTRUCTION = 64
local FREE_BYTES = 1600 -- The instructions around a shorter string pay for it.

-- Charge for the copy of a string.
local function charge_bytes(count)
    if count > FREE_BYTES then
        charge(count / BYTES_PER_INSTRUCTION)
    end
end

local modules = {}

local function require(name)
    if not modules[name] then
        local load = setfenv(loadstring(files[name]), environment)
        modules[name] = load(require, charge_bytes, made, object_keys)
    end
    return modules[name]
end

local libraries = {
    bit = require('bit'),
    cjson = require('cjson').library,
    cmsgpack = require('cmsgpack'),
    struct = require('struct'),
    reset = require('cjson').reset,
}
setmetatable(environment, nil)
return libraries
