-- Lua values from well-formed MessagePack, quickly (`lua/sandbox/bulk.lua`).
--
-- It makes each table with the same stores as `msgpack_decode.lua`, so the keys have the same order. At the end of
-- the text, `byte` returns nil. The error that follows is the way to fail there.

local require, _, _, _, bulk = ...
local DEPTH_MAX = require('arguments').DEPTH_MAX
local numbers = require('numbers')
local words_to_double, words_to_integer = numbers.words_to_double, numbers.words_to_integer
local word_to_float = numbers.word_to_float
local byte, error, sub, type = string.byte, error, string.sub, type
local note, pay = bulk.note, bulk.pay

local VALUE_UNITS, WORD_UNITS, TABLE_UNITS = 0.625, 0.5, 1.25
local LONG_UNITS = 3 -- For a string of 32 bytes or more.
local BYTES_PER_UNIT = 256
local LARGE_BYTES = 2 ^ 18
-- Numbers that are no small integers can all have the same place in the hash table. Then each one takes longer
-- than the last.
local USUAL, ODD_KEYS_PER_UNIT = 2 ^ 20, 64

local left -- Units of the grant.

-- Read a number of 4 or 8 bytes behind its `first` byte. Return it, and the position behind it.
local function read_words(text, position, first)
    local a, b, c, d, e, f, g, h = byte(text, position, position + 7)
    local high = ((a * 256 + b) * 256 + c) * 256 + d
    left = left - WORD_UNITS
    if first == 0xCE then
        return high, position + 4
    elseif first == 0xD2 then
        return a < 0x80 and high or high - 2 ^ 32, position + 4
    elseif first == 0xCA then
        return word_to_float(high), position + 4
    end
    local low = ((e * 256 + f) * 256 + g) * 256 + h
    return (first == 0xCB and words_to_double or words_to_integer)(high, low), position + 8
end

-- The first bytes of such numbers.
local WORDS = { [0xCA] = true, [0xCB] = true, [0xCE] = true, [0xCF] = true, [0xD2] = true, [0xD3] = true }

-- Read `count` values: the elements of an array, or the keys and values of a map. Return the table, and the position
-- behind it.
local function read_table(text, position, count, is_map, depth)
    if depth >= DEPTH_MAX then
        error('too deep')
    end
    local result, odd_keys, key = {}, 0, nil
    for index = 1, count do
        local first, units, value, length = byte(text, position), VALUE_UNITS, nil, nil
        position = position + 1
        if first < 0x80 then
            value = first
        elseif first < 0xA0 then
            if first < 0x90 then
                value, position = read_table(text, position, (first - 0x80) * 2, true, depth + 1)
            else
                value, position = read_table(text, position, first - 0x90, false, depth + 1)
            end
            units = units + TABLE_UNITS
        elseif first < 0xC0 then
            length = first - 0xA0
        elseif first >= 0xE0 then
            value = first - 0x100
        elseif first == 0xC2 or first == 0xC3 then
            value = first == 0xC3
        elseif WORDS[first] then
            value, position = read_words(text, position, first)
        elseif first ~= 0xC0 then
            local a, b, c, d = byte(text, position, position + 3)
            if first == 0xCD then
                value, position = a * 256 + b, position + 2
            elseif first == 0xD9 then
                length, position = a + 0, position + 1
            elseif first == 0xCC or first == 0xD0 then
                value, position = a - ((first == 0xD0 and a >= 0x80) and 0x100 or 0), position + 1
            elseif first == 0xD1 then
                value, position = a * 256 + b - (a >= 0x80 and 0x10000 or 0), position + 2
            elseif first > 0xD9 then
                if first == 0xDA or first == 0xDC or first == 0xDE then
                    length, position = a * 256 + b, position + 2
                else
                    length, position = ((a * 256 + b) * 256 + c) * 256 + d, position + 4
                end
                if first >= 0xDC then
                    value, position =
                        read_table(text, position, first >= 0xDE and length * 2 or length, first >= 0xDE, depth + 1)
                    length, units = nil, units + TABLE_UNITS
                end
            else
                error('an unknown type')
            end
        end
        if length then
            value = sub(text, position, position + length - 1)
            position = position + length
            if length >= 32 then
                note(value)
                units = units + LONG_UNITS + #value / BYTES_PER_UNIT
            end
        end

        if not is_map then
            result[index] = value
        elseif key ~= nil then
            result[key], key = value, nil
        else
            key = value
            if length then
                -- Most keys are strings.
            elseif value == nil or type(value) == 'table' then
                error('an unusual key')
            elseif type(value) == 'number' and not (value < USUAL and value > -USUAL and value % 1 == 0) then
                odd_keys = odd_keys + 1
                units = units + odd_keys / ODD_KEYS_PER_UNIT
            end
        end
        left = left - units
        if left < 0 then
            left = pay(left, value)
        end
    end
    return result, position
end

-- <charges_lua_operands>

local charge_nils, read_any, FEW_ENTRIES = bulk.charge_nils, read_table, 256

function read_table(text, position, count, is_map, depth)
    if is_map and count > 2 * FEW_ENTRIES then
        charge_nils(text, position, (count < #text and count or #text) / 2)
    end
    return read_any(text, position, count, is_map, depth)
end

-- </charges_lua_operands>

local function decode(grant, text, position)
    left = grant
    if position == 1 and #text >= LARGE_BYTES then
        bulk.expect(#text)
    end
    local values, behind = read_table(text, position, 1, false, 0)
    if behind > #text + 1 then
        error('missing bytes')
    end
    return left, values[1], behind
end

local general, run = require('msgpack_decode'), bulk.run
local FEW_BYTES = 48 -- The general code is as fast for these, and for all values but tables.

return function(text, position)
    local first = byte(text, position)
    if (first >= 0x80 and first < 0xA0 or first >= 0xDC and first < 0xE0) and #text - position > FEW_BYTES then
        local ok, value, behind = run(decode, text, position)
        if ok then
            return value, behind
        end
    end
    local value, behind = general(text, position, 0)
    return value, behind
end
