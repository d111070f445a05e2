-- Load the libraries into a new Lua state.
--
-- `files` has the compiled files of this folder. `charge` takes instructions from the script's budget. `made` gets
-- each new string that may have 32 bytes or more, and returns it: such strings can make Lua slow. `object_keys` says
-- what becomes of tables that are keys (`install` in `__init__.py`). `bulk` is from `lua/sandbox/bulk.lua`.

local files, charge, made, object_keys, bulk = ...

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
        modules[name] = load(require, charge_bytes, made, object_keys, bulk)
    end
    return modules[name]
end

local libraries = {
    bit = require('bit'),
    cjson = require('cjson').library,
    cmsgpack = require('cmsgpack').library,
    struct = require('struct'),
    reset = require('cjson').reset,
}

if bulk then
    local use_json, use_msgpack = require('cjson').use, require('cmsgpack').use
    local json_encode, json_encode_bulk = require('json_encode').encode, require('json_encode_bulk')
    local json_decode, json_decode_bulk = require('json_decode'), require('json_decode_bulk')
    local msgpack_encode, msgpack_encode_bulk = require('msgpack_encode').append, require('msgpack_encode_bulk')
    local msgpack_decode, msgpack_decode_bulk = require('msgpack_decode'), require('msgpack_decode_bulk')

    -- Exchange the codecs. A test in each call would be an instruction that lower feature levels do not have.
    function libraries.use_bulk_codecs(is_on)
        use_json(is_on and json_encode_bulk or json_encode, is_on and json_decode_bulk or json_decode)
        use_msgpack(is_on and msgpack_encode_bulk or msgpack_encode, is_on and msgpack_decode_bulk or msgpack_decode)
    end
end

setmetatable(environment, nil)
return libraries
