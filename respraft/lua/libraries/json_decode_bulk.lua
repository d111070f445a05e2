-- Lua values from well-formed JSON, quickly (`lua/sandbox/bulk.lua`).
--
-- It makes each table with the same stores as `json_decode.lua`, so the keys have the same order. At the end of the
-- text, `byte` and `find` return nil. The error that follows is the way to fail there.

local require, _, _, _, bulk = ...
local DEPTH_MAX = require('arguments').DEPTH_MAX
local null = require('null')
local byte, error, find, match, sub = string.byte, error, string.find, string.match, string.sub
local note, pay = bulk.note, bulk.pay

local VALUE_UNITS, NUMBER_UNITS, KEY_UNITS, TABLE_UNITS = 0.75, 0.375, 0.625, 1
local LONG_NUMBER_UNITS = 1
local LONG_UNITS = 3 -- For a string of 32 bytes or more.
local BYTES_PER_UNIT, CHARACTERS_PER_UNIT = 256, 48 -- For a copy, and for a pattern.
local LARGE_BYTES = 2 ^ 18
local UNESCAPED_QUOTE = '\127' -- QUOTE in `lua/documents.py`.

local left -- Units of the grant.
local depth_max, is_strict

-- Return the next character that is not blank, as a number, and its position.
local function skip_blanks(text, position)
    local first = match(text, '^[ \n\t\r]*()', position)
    left = left - VALUE_UNITS - (first - position) / CHARACTERS_PER_UNIT
    return byte(text, first), first
end

-- Append the digits from `position` on to an integer. Return it, the position behind them, and the character there.
local function read_digits(text, position, value)
    while true do
        local a, b, c, d, e, f = byte(text, position, position + 5)
        if a < 48 or a > 57 then return value, position, a end
        value = value * 10 + a - 48
        if b < 48 or b > 57 then return value, position + 1, b end
        value = value * 10 + b - 48
        if c < 48 or c > 57 then return value, position + 2, c end
        value = value * 10 + c - 48
        if d < 48 or d > 57 then return value, position + 3, d end
        value = value * 10 + d - 48
        if e < 48 or e > 57 then return value, position + 4, e end
        value = value * 10 + e - 48
        if f < 48 or f > 57 then return value, position + 5, f end
        value, position = value * 10 + f - 48, position + 6
    end
end

-- A double has 15 digits exactly, and so their power of ten. The quotient is then rounded as C rounds the text.
local EXACT_BYTES = 15
local POWERS = { 10 }
for exponent = 2, EXACT_BYTES do
    POWERS[exponent] = POWERS[exponent - 1] * 10
end

local expects_long_number

-- Read a number that begins with `mark`. Return it, the position behind it, and the string that was made for it.
-- Such a string takes longer than a few digits, and stays until the end of the run.
local function read_number(text, position, mark)
    if not expects_long_number then
        local first = mark == 45 and position + 1 or position -- -
        local value, behind, after = read_digits(text, first, 0)
        local point = behind
        if after == 46 then -- .
            value, behind, after = read_digits(text, point + 1, value)
            value = value / (POWERS[behind - point - 1] or 1)
        end
        if point > first and behind - first <= EXACT_BYTES and after ~= 101 and after ~= 69 then -- e E
            return first == position and value or -value, behind
        end
    end
    local digits = match(text, '^-?[0-9][0-9.eE+-]*', position)
    expects_long_number, left = is_strict or #digits > EXACT_BYTES, left - LONG_NUMBER_UNITS
    if #digits >= 32 then
        note(digits)
        left = left - LONG_UNITS - #digits / CHARACTERS_PER_UNIT * 4
    end
    if is_strict and find(digits, '^-?0[0-9]') then
        error('a leading zero')
    end
    return digits - 0, position + #digits, digits -- Adding 0 would lose the sign of -0.
end

-- Read the elements of an array or object from `position` on. Return the table, and the position behind it. `last`
-- is the character at its end. Without one, this reads the whole text as the elements of an array.
--
-- Characters are written as numbers, because constants are faster than variables.
local function read_table(text, quote, quote_mark, position, last, depth)
    if depth > depth_max then
        error('too deep')
    end
    local result, key, value = {}, 0, nil
    local mark, second, separator, stop = byte(text, position, position + 1)
    if mark <= 32 then
        mark, position = skip_blanks(text, position)
    end
    if mark == last and last then
        return result, position + 1
    end
    while true do
        local units = VALUE_UNITS
        if last == 125 then -- }
            if mark ~= quote_mark then
                error('no key')
            end
            stop = find(text, quote, position + 1, true)
            key = sub(text, position + 1, stop - 1)
            units = units + KEY_UNITS
            if #key >= 32 then
                note(key)
                units = units + LONG_UNITS
            end
            separator, mark, second = byte(text, stop + 1, stop + 3)
            position = stop + 2
            if separator ~= 58 then -- :
                separator, position = skip_blanks(text, stop + 1)
                if separator ~= 58 then
                    error('no colon')
                end
                mark, position = skip_blanks(text, position + 1)
            elseif mark <= 32 then
                if mark == 32 and second > 32 then
                    mark, position = second, position + 1
                else
                    mark, position = skip_blanks(text, position)
                end
            end
        else
            key = key + 1
        end

        local sample
        if mark == quote_mark then
            stop = find(text, quote, position + 1, true)
            value = sub(text, position + 1, stop - 1)
            sample, position = value, stop + 1
            if #value >= 32 then
                note(value)
                units = units + LONG_UNITS
            end
        elseif mark <= 57 then -- 9
            value, position, sample = read_number(text, position, mark)
            units = units + NUMBER_UNITS
        elseif mark == 123 or mark == 91 then -- { [
            value, position = read_table(text, quote, quote_mark, position + 1, mark + 2, depth + 1)
            units = units + TABLE_UNITS
        else
            stop = position + (mark == 102 and 4 or 3) -- f
            local word = sub(text, position, stop)
            if word == 'null' then
                value = null
            elseif word == 'true' or word == 'false' then
                value = mark ~= 102
            else
                error('no value')
            end
            position = stop + 1
        end
        result[key] = value
        left = left - units
        if left < 0 then
            left = pay(left, key, sample)
        end

        separator, mark, second = byte(text, position, position + 2)
        if separator ~= 44 then -- ,
            if separator ~= last then
                separator, position = skip_blanks(text, position)
            end
            if separator == last then
                return result, position + 1
            elseif separator ~= 44 then
                error('no comma')
            end
            mark, position = skip_blanks(text, position + 1)
        elseif mark > 32 then
            position = position + 1
        elseif mark == 32 and second > 32 then
            mark, position = second, position + 2
        else
            mark, position = skip_blanks(text, position + 1)
        end
    end
end

local function decode(grant, text, settings)
    left = grant - #text / BYTES_PER_UNIT
    depth_max, is_strict = settings.decode_max_depth, not settings.decode_invalid_numbers
    expects_long_number = is_strict
    if depth_max > DEPTH_MAX then
        depth_max = DEPTH_MAX
    end
    if left < 0 then
        left = pay(left)
        if #text >= LARGE_BYTES then
            bulk.expect(#text)
        end
    end
    if find(text, '\0', 1, true) then
        error('a zero byte')
    end
    local quote = '"'
    if find(text, '\\', 1, true) then
        quote, text = UNESCAPED_QUOTE, bulk.unescape(text) or error('a bad escape')
    end
    local values = read_table(text, quote, byte(quote), 1, nil, 0)
    if #values > 1 then
        error('several values')
    end
    return left, values[1]
end

local general, run = require('json_decode'), bulk.run
local FEW_BYTES = 64 -- The general code is as fast for these.

return function(text, settings)
    if #text > FEW_BYTES then
        local ok, value = run(decode, text, settings)
        if ok then
            return value
        end
    end
    return (general(text, settings))
end
