-- The library `cmsgpack`: MessagePack, with the limits and the output of lua-cmsgpack 0.4.

local require, _, made = ...
local arguments = require('arguments')
local append = require('msgpack_encode').append
local read_value = require('msgpack_decode')
local as_integer, as_string = arguments.as_integer, arguments.as_string
local argument_error, fail, RESULTS_MAX = arguments.argument_error, arguments.fail, arguments.RESULTS_MAX
local concat, huge, select, unpack = table.concat, math.huge, select, unpack

-- Return a table with up to `limit` values from `offset` on, their number, and the next offset.
local function read_values(text, limit, offset)
    if offset < 0 or limit < 0 then
        fail('Invalid request to unpack with offset of %d and limit of %d.', offset, #text)
    elseif offset > #text then
        fail('Start offset %d greater than input length %d.', offset, #text)
    end
    local values, count, position = {}, 0, offset + 1
    while position <= #text and count < limit do
        if count == RESULTS_MAX then
            fail('stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)')
        end
        count = count + 1
        values[count], position = read_value(text, position, 0)
    end
    return values, count, position > #text and -1 or position - 1
end

-- The fields are added one by one, as in Redis. So `pairs` has the same order.
local library = {}

function library.pack(...)
    local values, pieces, count = { ... }, {}, 0
    if select('#', ...) == 0 then
        argument_error(0, 'MessagePack pack needs input.')
    end
    for index = 1, select('#', ...) do
        count = append(pieces, count, values[index], 0)
    end
    return (made(concat(pieces)))
end

function library.unpack(...)
    local values, count = read_values(as_string(1, (...), select('#', ...)), huge, 0)
    return unpack(values, 1, count)
end

function library.unpack_one(...)
    local text, offset = ...
    offset = offset == nil and 0 or as_integer(2, offset, 2)
    local values, count, next_offset = read_values(as_string(1, text, select('#', ...)), 1, offset)
    return next_offset, unpack(values, 1, count)
end

function library.unpack_limit(...)
    local text, limit, offset = ...
    limit = as_integer(2, limit, select('#', ...))
    offset = offset == nil and 0 or as_integer(3, offset, 3)
    text = as_string(1, text, select('#', ...))
    local is_all = limit == 0 and offset == 0
    local values, count, next_offset = read_values(text, is_all and huge or limit, offset)
    if is_all then
        return unpack(values, 1, count)
    end
    return next_offset, unpack(values, 1, count)
end

library._NAME = 'cmsgpack'
library._VERSION = 'lua-cmsgpack 0.4.0'
library._COPYRIGHT = 'Copyright (C) 2012, Salvatore Sanfilippo'
library._DESCRIPTION = 'MessagePack C implementation for Lua'

return {
    library = library,
    use = function(encoder, decoder)
        append, read_value = encoder, decoder
    end,
}
