-- MessagePack from Lua values, for the library `cmsgpack`.

local require, charge_bytes, _, object_keys = ...
local fail = require('arguments').fail
local measure_keys = require('keys')
local numbers = require('numbers')
local double_to_words, float_to_word = numbers.double_to_words, numbers.float_to_word
local integer_to_words, word_to_bytes = numbers.integer_to_words, numbers.word_to_bytes
local word_to_float = numbers.word_to_float
local char, floor, next, type = string.char, math.floor, next, type

local DEPTH_MAX = 16 -- Deeper tables become nil.

local function two_words(high, low)
    return word_to_bytes(high) .. word_to_bytes(low)
end

local function encode_integer(number)
    if number >= -32 and number < 0x80 then
        return char(number % 0x100)
    elseif number >= 0 then
        if number < 0x100 then
            return char(0xCC, number)
        elseif number < 0x10000 then
            return char(0xCD, floor(number / 0x100), number % 0x100)
        elseif number < 2 ^ 32 then
            return '\206' .. word_to_bytes(number)
        end
        return '\207' .. two_words(integer_to_words(number))
    elseif number >= -0x80 then
        return char(0xD0, number % 0x100)
    elseif number >= -0x8000 then
        return char(0xD1, floor(number / 0x100) % 0x100, number % 0x100)
    elseif number >= -2 ^ 31 then
        return '\210' .. word_to_bytes(number % 2 ^ 32)
    end
    return '\211' .. two_words(integer_to_words(number))
end

local function encode_number(number)
    if number % 1 == 0 and number >= -2 ^ 63 and number < 2 ^ 63 then
        return encode_integer(number)
    end
    local word = float_to_word(number)
    if word_to_float(word) == number then
        return '\202' .. word_to_bytes(word)
    end
    return '\203' .. two_words(double_to_words(number))
end

-- Return the bytes in front of a table with `size` elements. `short` and `long` are the codes for its kind.
local function table_header(size, short, long)
    if size < 16 then
        return char(short + size)
    elseif size < 0x10000 then
        return char(long, floor(size / 0x100), size % 0x100)
    end
    return char(long + 1) .. word_to_bytes(size)
end

-- Return the bytes in front of a string.
local function string_header(size)
    if size < 32 then
        return char(0xA0 + size)
    elseif size < 0x100 then
        return char(0xD9, size)
    elseif size < 0x10000 then
        return char(0xDA, floor(size / 0x100), size % 0x100)
    end
    return '\219' .. word_to_bytes(size)
end

-- Append the bytes of `value` to the `count` pieces. Return the new number of pieces.
local function append(pieces, count, value, depth)
    local kind = type(value)
    count = count + 1
    if kind == 'string' then
        charge_bytes(#value)
        pieces[count], pieces[count + 1] = string_header(#value), value
        return count + 1
    elseif kind == 'number' then
        pieces[count] = encode_number(value)
    elseif kind == 'boolean' then
        pieces[count] = value and '\195' or '\194'
    elseif kind == 'table' and depth < DEPTH_MAX then
        local size, highest, unordered = measure_keys(value)
        if unordered and not object_keys.are_ordered then
            fail('a table with a %s as a key has another order on each node', unordered)
        elseif size == highest then
            pieces[count] = table_header(size, 0x90, 0xDC)
            for index = 1, size do
                count = append(pieces, count, value[index], depth + 1)
            end
        else
            pieces[count] = table_header(size, 0x80, 0xDE)
            for key, element in next, value do
                count = append(pieces, count, key, depth + 1)
                count = append(pieces, count, element, depth + 1)
            end
        end
    else
        pieces[count] = '\192'
    end
    return count
end

return {
    append = append,
    number = encode_number,
    string_header = string_header,
    table_header = table_header,
    DEPTH_MAX = DEPTH_MAX,
}
