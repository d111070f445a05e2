-- Lua values from MessagePack, for the library `cmsgpack`.
--
-- `position` is that of the byte to read next.

local require, charge_bytes, made, object_keys = ...
local numbers = require('numbers')
local arguments = require('arguments')
local fail, DEPTH_MAX = arguments.fail, arguments.DEPTH_MAX
local bytes_to_word, words_to_integer = numbers.bytes_to_word, numbers.words_to_integer
local words_to_double, word_to_float = numbers.words_to_double, numbers.word_to_float
local byte, error, sub, type = string.byte, error, string.sub, type

local function check_size(text, position, size)
    if #text - position + 1 < size then
        fail('Missing bytes in input.')
    end
end

local function read_unsigned(text, position, size)
    check_size(text, position, size)
    if size == 1 then
        return byte(text, position)
    elseif size == 2 then
        return byte(text, position) * 0x100 + byte(text, position + 1)
    end
    return bytes_to_word(text, position)
end

local function read_signed(text, position, size)
    local number, half = read_unsigned(text, position, size), 2 ^ (size * 8 - 1)
    return number < half and number or number - 2 * half
end

-- Unsigned integers of 64 bits come out as signed ones, as in Redis.
local function read_long(text, position, size)
    check_size(text, position, size)
    return (words_to_integer(bytes_to_word(text, position), bytes_to_word(text, position + 4)))
end

local function read_float(text, position, size)
    check_size(text, position, size)
    return (word_to_float(bytes_to_word(text, position)))
end

local function read_double(text, position, size)
    check_size(text, position, size)
    return (words_to_double(bytes_to_word(text, position), bytes_to_word(text, position + 4)))
end

-- For each first byte of a number: how to read the rest, and its size.
local NUMBERS = {
    [0xCA] = { read_float, 4 }, [0xCB] = { read_double, 8 },
    [0xCC] = { read_unsigned, 1 }, [0xCD] = { read_unsigned, 2 }, [0xCE] = { read_unsigned, 4 },
    [0xD0] = { read_signed, 1 }, [0xD1] = { read_signed, 2 }, [0xD2] = { read_signed, 4 },
    [0xCF] = { read_long, 8 }, [0xD3] = { read_long, 8 },
}

local read_value, read_key

local function read_string(text, position, length)
    check_size(text, position, length)
    charge_bytes(length)
    return made(sub(text, position, position + length - 1)), position + length
end

local function read_array(text, position, length, depth)
    local array = {}
    for index = 1, length do
        array[index], position = read_value(text, position, depth + 1)
    end
    return array, position
end

-- Many numbers can all have the same place in the hash table. Then each one takes longer than the last.
local FEW_KEYS, BYTES_PER_KEY = 200, 8

local function read_map(text, position, length, depth)
    local map = {}
    for count = 1, length do
        local key, value
        key, position = read_key(text, position, depth + 1)
        value, position = read_value(text, position, depth + 1)
        if key == nil or key ~= key then
            error(key == nil and 'table index is nil' or 'table index is NaN', 0)
        end
        if count > FEW_KEYS and type(key) == 'number' then
            charge_bytes(count * BYTES_PER_KEY)
        end
        map[key] = value
    end
    return map, position
end

-- For each first byte in front of a length: how to read the rest, and the size of the length.
local CONTAINERS = {
    [0xDA] = { read_string, 2 }, [0xDB] = { read_string, 4 },
    [0xDC] = { read_array, 2 }, [0xDD] = { read_array, 4 },
    [0xDE] = { read_map, 2 }, [0xDF] = { read_map, 4 },
}

-- <charges_lua_operands>

local _, _, _, _, bulk = ...
local charge_nils, FEW_ENTRIES = bulk.charge_nils, 256

local function read_long_map(text, position, length, depth)
    if length > FEW_ENTRIES then
        charge_nils(text, position, length < #text / 2 and length or #text / 2)
    end
    local map, behind = read_map(text, position, length, depth)
    return map, behind
end

CONTAINERS[0xDE][1], CONTAINERS[0xDF][1] = read_long_map, read_long_map

-- </charges_lua_operands>

-- Make a function that returns the value at `position`, and the position behind it.
local function new_reader(depth_max, too_deep)
    return function(text, position, depth)
        local first = byte(text, position)
        if not first then
            fail('Missing bytes in input.')
        end
        position = position + 1
        if first >= 0xA0 and (first < 0xC0 or first == 0xD9) then -- Most values are such short strings.
            local length = first - 0xA0
            if first == 0xD9 then
                length, position = byte(text, position) or 0, position + 1
            end
            local last = position + length - 1
            if last > #text then
                fail('Missing bytes in input.')
            end
            return made(sub(text, position, last)), last + 1
        elseif first < 0x80 then
            return first, position
        elseif first >= 0xE0 then
            return first - 0x100, position
        elseif first == 0xC0 then
            return nil, position
        elseif first == 0xC2 or first == 0xC3 then
            return first == 0xC3, position
        end
        local number, container = NUMBERS[first], CONTAINERS[first]
        if number then
            return number[1](text, position, number[2]), position + number[2]
        end
        local read, length
        if container then
            read, length = container[1], read_unsigned(text, position, container[2])
            position = position + container[2]
        elseif first < 0x90 then
            read, length = read_map, first - 0x80
        elseif first < 0xA0 then
            read, length = read_array, first - 0x90
        else
            fail('Bad data format in input.')
        end
        if depth >= depth_max then
            too_deep('stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)')
        end
        local value
        value, position = read(text, position, length, depth)
        return value, position
    end
end

read_value = new_reader(DEPTH_MAX, fail)
read_key = read_value
if object_keys.stop then
    read_key = new_reader(0, object_keys.stop)
elseif object_keys.stand_in then
    function read_key(text, position, depth)
        local key, behind = read_value(text, position, depth)
        return type(key) == 'table' and object_keys.stand_in(key) or key, behind
    end
end

return read_value
