-- JSON from Lua values, for the library `cjson`.

local require, charge_bytes, made = ...
local arguments = require('arguments')
local fail, DEPTH_MAX = arguments.fail, arguments.DEPTH_MAX
local byte, concat, find, format, gsub = string.byte, table.concat, string.find, string.format, string.gsub
local next, rawget, type = next, rawget, type
local measure_keys = require('keys')
local null = require('null')

-- These take so much longer for a character than a copy.
local PATTERN_COST, REPLACEMENT_COST = 8, 64

-- A string that needs no escapes. Lua compares a character with one range after another: letters come first.
local PLAIN = '^[]-~0-[ !#-.\128-\255]*$'
local SPECIAL = '[%z\1-\31"/\\\127]'
local ESCAPES = {
    ['"'] = '\\"', ['/'] = '\\/', ['\\'] = '\\\\',
    ['\b'] = '\\b', ['\f'] = '\\f', ['\n'] = '\\n', ['\r'] = '\\r', ['\t'] = '\\t',
}
setmetatable(ESCAPES, {
    __index = function(_, character)
        return format('\\u%04x', byte(character))
    end,
})

local function escape(text)
    charge_bytes(#text * PATTERN_COST)
    if find(text, PLAIN) then
        return text
    end
    charge_bytes(#text * REPLACEMENT_COST)
    text = gsub(text, SPECIAL, ESCAPES)
    return (made(text))
end

-- Return the text of a number, or a number that Lua writes in the same way.
local function encode_number(number, settings)
    if number - number ~= 0 then
        if not settings.encode_invalid_numbers then
            fail('Cannot serialise number: must not be NaN or Inf')
        elseif settings.encode_invalid_numbers == 'null' then
            return 'null'
        elseif number ~= number then
            return 'nan'
        end
    end
    return settings.encode_number_precision == 14 and number
        or format('%.' .. settings.encode_number_precision .. 'g', number)
end

local function refuse_key(kind)
    fail('Cannot serialise %s: table key must be a number or string', kind)
end

-- Return the length of an array, or 0 for a table that becomes an object.
local function array_length(value, settings)
    local count, length, unordered = measure_keys(value)
    if unordered then
        refuse_key(unordered)
    elseif not length then
        return 0
    end
    local ratio = settings.encode_sparse_ratio
    if ratio > 0 and length > count * ratio and length > settings.encode_sparse_safe then
        if not settings.encode_sparse_convert then
            fail('Cannot serialise table: excessively sparse array')
        end
        return 0
    end
    return length
end

local append_table

-- Append the JSON of a value to the `count` pieces. Return the new number of pieces.
local function append(pieces, count, value, depth, settings)
    local kind = type(value)
    if kind == 'string' then
        pieces[count + 1], pieces[count + 2], pieces[count + 3] = '"', escape(value), '"'
        return count + 3
    elseif kind == 'number' then
        pieces[count + 1] = encode_number(value, settings)
    elseif kind == 'table' then
        count = append_table(pieces, count, value, depth + 1, settings)
        return count
    elseif kind == 'boolean' then
        pieces[count + 1] = value and 'true' or 'false'
    elseif value == nil or value == null then
        pieces[count + 1] = 'null'
    else
        fail('Cannot serialise %s: type not supported', kind)
    end
    return count + 1
end

local function encode_key(key, settings)
    if type(key) == 'string' then
        return escape(key)
    elseif type(key) ~= 'number' then
        refuse_key(type(key))
    end
    return (encode_number(key, settings))
end

function append_table(pieces, count, value, depth, settings)
    if depth > settings.encode_max_depth or depth > DEPTH_MAX then
        fail('Cannot serialise, excessive nesting (%d)', depth)
    end
    local length = array_length(value, settings)
    for index = 1, length do
        pieces[count + 1] = index == 1 and '[' or ','
        count = append(pieces, count + 1, rawget(value, index), depth, settings)
    end
    if length > 0 then
        pieces[count + 1] = ']'
        return count + 1
    end
    local separator = '{"'
    for key, element in next, value do
        pieces[count + 1], pieces[count + 2], pieces[count + 3] = separator, encode_key(key, settings), '":'
        count = append(pieces, count + 3, element, depth, settings)
        separator = ',"'
    end
    pieces[count + 1] = separator == '{"' and '{}' or '}'
    return count + 1
end

local function encode(value, settings)
    local pieces = {}
    append(pieces, 0, value, 0, settings)
    return (made(concat(pieces)))
end

return { encode = encode, escape = escape }
