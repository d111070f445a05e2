-- MessagePack from Lua values, quickly (`lua/sandbox/bulk.lua`).
--
-- Numbers are appended byte by byte: a new string for each would take longer, and stay until the end of the run.

local require, _, made, _, bulk = ...
local tables = require('bulk_tables')
local general = require('msgpack_encode')
local string_header, table_header, DEPTH_MAX = general.string_header, general.table_header, general.DEPTH_MAX
local concat, frexp, next, type = table.concat, math.frexp, bulk.next, type
local measure, COUNTING_UNITS = tables.measure, tables.COUNTING_UNITS
local pay, write = bulk.pay, bulk.write

local VALUE_UNITS, KEY_UNITS, WORD_UNITS, RARE_NUMBER_UNITS, TABLE_UNITS = 0.5, 0.375, 0.875, 12, 0.5
local BYTES_PER_UNIT = 256
local ALONE_BYTES = 2048 -- Python gets longer strings without a copy in Lua.
local PIECES_MAX, PART_UNITS = 2048, 1024 -- Python gets the pieces when they are more.

local BYTES = {}
for code = 0, 0xFF do
    BYTES[code] = string.char(code)
end

local left, unwritten -- Units of the grant, and those since the last part.
local empty_places

-- Pay, and send the `count` pieces on if they are many, or if `is_due`. Return the number of pieces that are left.
local function settle(pieces, count, is_due)
    local grant = pay(left)
    left, unwritten = grant, unwritten + grant - left
    if is_due or count > PIECES_MAX or unwritten > PART_UNITS then
        write('bytes', concat(pieces, '', 1, count))
        count, unwritten = 0, 0
    end
    return count
end

-- The functions that append something to the `count` pieces return the new number of pieces.

-- Append the last 32 bits of an integer.
local function append_word(pieces, count, word)
    local d = word % 0x100
    word = (word - d) / 0x100
    local c = word % 0x100
    word = (word - c) / 0x100
    local b = word % 0x100
    pieces[count + 1], pieces[count + 2] = BYTES[(word - b) / 0x100 % 0x100], BYTES[b]
    pieces[count + 3], pieces[count + 4] = BYTES[c], BYTES[d]
    left = left - WORD_UNITS
    return count + 4
end

local function append_number(pieces, count, number)
    count = count + 1
    if number % 1 == 0 and number >= -2 ^ 63 and number < 2 ^ 63 then
        local low = number % 0x100
        if number < 0x80 and number >= -32 then
            pieces[count] = BYTES[low]
            return count
        elseif number < 0x100 and number >= -0x80 then
            pieces[count], pieces[count + 1] = number < 0 and '\208' or '\204', BYTES[low]
            return count + 1
        elseif number < 0x10000 and number >= -0x8000 then
            pieces[count] = number < 0 and '\209' or '\205'
            pieces[count + 1], pieces[count + 2] = BYTES[(number - low) / 0x100 % 0x100], BYTES[low]
            left = left - WORD_UNITS / 2
            return count + 2
        elseif number < 2 ^ 32 and number >= -2 ^ 31 then
            pieces[count] = number < 0 and '\210' or '\206'
            return (append_word(pieces, count, number))
        end
        pieces[count], low = number < 0 and '\211' or '\207', number % 2 ^ 32
        return (append_word(pieces, append_word(pieces, count, (number - low) / 2 ^ 32), low))
    end
    local sign, size = number < 0 and 2 ^ 31 or 0, number < 0 and -number or number
    if not (size >= 2 ^ -126 and size < 2 ^ 128) then
        pieces[count], left = general.number(number), left - RARE_NUMBER_UNITS
        bulk.note(pieces[count])
        return count
    end
    local mantissa, exponent = frexp(size)
    mantissa, left = mantissa * 2 ^ 53 - 2 ^ 52, left - WORD_UNITS / 2
    if mantissa % 2 ^ 29 == 0 then -- A float has the same value.
        pieces[count] = '\202'
        return (append_word(pieces, count, sign + (exponent + 126) * 2 ^ 23 + mantissa / 2 ^ 29))
    end
    local low = mantissa % 2 ^ 32
    pieces[count] = '\203'
    count = append_word(pieces, count, sign + (exponent + 1022) * 2 ^ 20 + (mantissa - low) / 2 ^ 32)
    return (append_word(pieces, count, low))
end

local function append(pieces, count, value, depth)
    local kind = type(value)
    if kind == 'string' then
        local size = #value
        pieces[count + 1] = size < 32 and BYTES[0xA0 + size] or string_header(size)
        left = left - size / BYTES_PER_UNIT
        if size > ALONE_BYTES then
            count = settle(pieces, count + 1, true)
            write('bytes', value)
        else
            pieces[count + 2], count = value, count + 2
        end
    elseif kind == 'number' then
        count = append_number(pieces, count, value)
    elseif kind == 'table' and depth < DEPTH_MAX then
        local size, highest = measure(value)
        left = left - TABLE_UNITS - size * COUNTING_UNITS - (empty_places and empty_places(value) or 0)
        count, depth = count + 1, depth + 1
        if size == highest then
            pieces[count] = size < 16 and BYTES[0x90 + size] or table_header(size, 0x90, 0xDC)
            for index = 1, size do
                count = append(pieces, count, value[index], depth)
            end
        else
            pieces[count] = size < 16 and BYTES[0x80 + size] or table_header(size, 0x80, 0xDE)
            for key, element in next, value do
                kind = type(key)
                if kind == 'string' and #key < 32 then
                    pieces[count + 1], pieces[count + 2] = BYTES[0xA0 + #key], key
                    count, left = count + 2, left - KEY_UNITS
                else
                    if kind ~= 'string' and kind ~= 'boolean' then
                        tables.check_number_key(key)
                    end
                    count = append(pieces, count, key, depth)
                end
                count = append(pieces, count, element, depth)
            end
        end
    else
        count = count + 1
        pieces[count] = kind ~= 'boolean' and '\192' or value and '\195' or '\194'
    end
    left = left - VALUE_UNITS
    if left < 0 then
        count = settle(pieces, count, false)
    end
    return count
end

local function encode(grant, value)
    left, unwritten, empty_places = grant, 0, tables.price_of_empty_places()
    local pieces = {}
    local count = append(pieces, 0, value, 0)
    return left, bulk.finish(0, 'bytes', concat(pieces, '', 1, count))
end

-- Return what is left of `room` behind the values in a table, or a negative number. 64 bytes count as a value.
local function room_behind(value, room)
    for _, element in next, value do
        local kind = type(element)
        room = room - 1
        if kind == 'string' then
            room = room - #element / 64
        elseif kind == 'table' and room >= 0 then
            room = room_behind(element, room)
        end
        if room < 0 then
            break
        end
    end
    return room
end

local append_generally, run = general.append, bulk.run
local FEW_VALUES = 16 -- The general code is as fast for these.

-- As `append` in `msgpack_encode.lua`, for an argument of `pack`.
return function(pieces, count, value)
    if type(value) == 'table' and room_behind(value, FEW_VALUES) < 0 then
        local ok, text = run(encode, value)
        empty_places = nil
        if ok then
            pieces[count + 1] = made(text)
            return count + 1
        end
    end
    return (append_generally(pieces, count, value, 0))
end
