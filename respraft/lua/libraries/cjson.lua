-- The library `cjson`: JSON, with the settings of lua-cjson 2.1.

local require = ...
local arguments = require('arguments')
local encode = require('json_encode').encode
local decode = require('json_decode')
local format, pairs, select, type = string.format, pairs, select, type
local argument_error, as_int, as_string = arguments.argument_error, arguments.as_int, arguments.as_string

local DEFAULTS = {
    encode_sparse_convert = false,
    encode_sparse_ratio = 2,
    encode_sparse_safe = 10,
    encode_max_depth = 1000,
    decode_max_depth = 1000,
    encode_number_precision = 14,
    encode_keep_buffer = true, -- Has no effect here.
    encode_invalid_numbers = false,
    decode_invalid_numbers = true,
}
local INT_MAX = 2 ^ 31 - 1

local function check_count(count, most)
    if count > most then
        argument_error(most + 1, 'found too many arguments')
    end
end

local function change_integer(settings, name, index, value, lowest, highest)
    if value ~= nil then
        value = as_int(index, value, index)
        if value < lowest or value > highest then
            argument_error(1, format('expected integer between %d and %d', lowest, highest))
        end
        settings[name], settings.changed = value, true
    end
    return settings[name]
end

-- Change a setting that is on, off, or one of `others`. On and off are true and false.
local function change_switch(settings, name, value, other)
    if type(value) == 'boolean' then
        settings[name], settings.changed = value, true
    elseif value ~= nil then
        value = as_string(1, value, 1)
        if value ~= 'on' and value ~= 'off' and value ~= other then
            argument_error(1, "invalid option '" .. value .. "'")
        end
        settings[name], settings.changed = value == 'on' or value == other and other, true
    end
    return settings[name]
end

local function restore(settings)
    for name, value in pairs(DEFAULTS) do
        settings[name] = value
    end
end

-- Make a library table with settings of its own. Return both.
local new_library
function new_library()
    local settings = {}
    restore(settings)

    local function integer_setting(name, highest)
        return function(...)
            check_count(select('#', ...), 1)
            return (change_integer(settings, name, 1, (...), 1, highest))
        end
    end

    local function switch_setting(name, other)
        return function(...)
            check_count(select('#', ...), 1)
            return (change_switch(settings, name, (...), other))
        end
    end

    -- The fields are added one by one, as in Redis. So `pairs` has the same order.
    local library = {}
    function library.encode(...)
        if select('#', ...) ~= 1 then
            argument_error(1, 'expected 1 argument')
        end
        return (encode((...), settings))
    end
    function library.decode(...)
        if select('#', ...) ~= 1 then
            argument_error(1, 'expected 1 argument')
        end
        return (decode(as_string(1, (...), 1), settings))
    end
    function library.encode_sparse_array(...)
        check_count(select('#', ...), 3)
        local convert, ratio, safe = ...
        return change_switch(settings, 'encode_sparse_convert', convert),
            change_integer(settings, 'encode_sparse_ratio', 2, ratio, 0, INT_MAX),
            change_integer(settings, 'encode_sparse_safe', 3, safe, 0, INT_MAX)
    end
    library.encode_max_depth = integer_setting('encode_max_depth', INT_MAX)
    library.decode_max_depth = integer_setting('decode_max_depth', INT_MAX)
    library.encode_number_precision = integer_setting('encode_number_precision', 14)
    library.encode_keep_buffer = switch_setting('encode_keep_buffer')
    library.encode_invalid_numbers = switch_setting('encode_invalid_numbers', 'null')
    library.decode_invalid_numbers = switch_setting('decode_invalid_numbers')
    function library.new()
        return (new_library())
    end
    library.null = require('null')
    library._NAME = 'cjson'
    library._VERSION = '2.1.0'
    return library, settings
end

local cjson, settings = new_library()

return {
    library = cjson,
    use = function(encoder, decoder)
        encode, decode = encoder, decoder
    end,
    reset = function()
        if settings.changed then
            restore(settings)
            settings.changed = false
        end
    end,
}
