-- JSON from Lua values that have one, quickly (`lua/sandbox/bulk.lua`).
--
-- This writes a template, and Python makes JSON of thousands of its pieces at once. The template has two marks, which
-- UTF-8 never has. Byte 255 encloses a string that is not escaped yet. Byte 254 stands for a number. If Python counts
-- too many marks, the encoder begins again. It then looks at each string, and sends those with a mark alone.

local require, _, made, _, bulk = ...
local DEPTH_MAX = require('arguments').DEPTH_MAX
local null = require('null')
local tables = require('bulk_tables')
local concat, error, find, format, next = table.concat, error, string.find, string.format, bulk.next
local rawget, type, unpack = rawget, type, unpack
local measure, COUNTING_UNITS = tables.measure, tables.COUNTING_UNITS
local note, pay, write = bulk.note, bulk.pay, bulk.write

local VALUE_UNITS, NUMBER_UNITS, TABLE_UNITS, NEW_KEY_UNITS, NOTE_UNITS = 0.625, 0.5, 0.625, 0.5, 8
local BYTES_PER_UNIT, CHARACTERS_PER_UNIT = 256, 48 -- For a copy, and for a pattern.
local ALONE_BYTES = 2048 -- Python gets longer strings without a copy in Lua.
local PIECES_MAX, NUMBERS_MAX, PART_UNITS = 1024, 100, 1024 -- Python gets the pieces when they are more.
local HEADS_MAX, HEAD_BYTES = 500, 24

-- <charges_lua_operands>

PIECES_MAX = 640 -- With those of one more grant, they fit into 2,048 places. Their table stays until the end of the run.

-- </charges_lua_operands>

local left, unwritten -- Units of the grant, and those since the last part.
local numbers, number_count, marks
local settings, depth_max, number_format, empty_places
local careful_bytes -- Longer strings get a closer look.
-- Most keys come again and again. These tables have the piece for a first key and for a later key of an object.
local first_heads, later_heads, room_for_heads

local function flush(pieces, count)
    write('template', concat(pieces, '', 1, count), unpack(numbers, 1, number_count))
    marks, number_count, unwritten = marks + number_count, 0, 0
    if room_for_heads == nil and careful_bytes > 0 then
        room_for_heads = HEADS_MAX -- They do not pay in a small document.
    end
end

-- Pay, and send the `count` pieces on if they are many. Return the number of pieces that are left.
local function settle(pieces, count)
    local grant = pay(left)
    left, unwritten = grant, unwritten + grant - left
    if count > PIECES_MAX or number_count > NUMBERS_MAX or unwritten > PART_UNITS then
        flush(pieces, count)
        return 0
    end
    return count
end

-- The functions that append something to the `count` pieces return the new number of pieces.

local function append_string(pieces, count, text)
    pieces[count + 1], marks = '\255', marks + 2
    left = left - #text / BYTES_PER_UNIT
    if #text > careful_bytes then
        left = left - VALUE_UNITS - (#text > ALONE_BYTES and 0 or #text / CHARACTERS_PER_UNIT)
        if #text > ALONE_BYTES or find(text, '[\254\255]') then
            left = pay(left)
            flush(pieces, count + 1)
            write('string', text)
            pieces[1] = '\255'
            return 1
        end
    end
    pieces[count + 2], pieces[count + 3] = text, '\255'
    return count + 3
end

local function append_number(pieces, count, number)
    local text = '\254'
    if number - number ~= 0 then
        if not settings.encode_invalid_numbers then
            error('an invalid number')
        end
        text = settings.encode_invalid_numbers == 'null' and 'null' or number ~= number and 'nan' or number
    elseif number == 0 then
        text = 1 / number < 0 and '-0' or '0' -- Python would get no sign.
    elseif number_format then
        text, left = format(number_format, number), left - NOTE_UNITS
        note(text)
    else
        number_count = number_count + 1
        numbers[number_count] = number
    end
    pieces[count + 1], left = text, left - NUMBER_UNITS
    return count + 1
end

-- Append a key that `heads` does not have, with what is in front of it and behind it.
local function append_key(pieces, count, key, heads)
    local separator = heads == first_heads and '{' or ','
    pieces[count + 1], left = separator, left - NEW_KEY_UNITS
    if type(key) == 'string' then
        if room_for_heads and #key <= HEAD_BYTES then
            heads[key] = separator .. '\255' .. key .. '\255:'
            note(heads[key])
            room_for_heads, left = room_for_heads > 1 and room_for_heads - 1, left - NOTE_UNITS
        end
        count = append_string(pieces, count + 1, key)
        pieces[count + 1] = ':'
    else
        tables.check_number_key(key)
        pieces[count + 2], marks = '\255', marks + 2
        count = append_number(pieces, count + 2, key)
        pieces[count + 1] = '\255:'
    end
    return count + 1
end

-- Return the length of a table as an array, or nil if it becomes an object.
local function array_length(value)
    local count, length = measure(value)
    left = left - count * COUNTING_UNITS
    if length and length > count then
        local ratio = settings.encode_sparse_ratio
        if ratio > 0 and length > count * ratio and length > settings.encode_sparse_safe then
            if not settings.encode_sparse_convert then
                error('too sparse')
            end
            return nil
        end
    end
    return length
end

local function append_table(pieces, count, value, depth)
    if depth > depth_max then
        error('too deep')
    end
    local units = empty_places and TABLE_UNITS + empty_places(value) or TABLE_UNITS
    local key, element = next(value)
    local heads, length = first_heads, nil
    if key == nil then
        pieces[count + 1], left = '{}', left - units
        return count + 1
    elseif not heads[key] and (key == 1 or type(key) == 'number') then
        length = array_length(value)
        if length and key ~= 1 then
            key, element = 1, rawget(value, 1)
        end
    end
    while true do
        if length then
            count = count + 1
            pieces[count] = key == 1 and '[' or ','
        else
            local head = heads[key]
            if head then
                count = count + 1
                pieces[count], marks = head, marks + 2
            elseif not room_for_heads and type(key) == 'string' and #key < HEAD_BYTES and careful_bytes > 0 then
                pieces[count + 1], pieces[count + 2] = heads == first_heads and '{\255' or ',\255', key
                pieces[count + 3], count, marks, units = '\255:', count + 3, marks + 2, units + NEW_KEY_UNITS
            else
                count = append_key(pieces, count, key, heads)
            end
        end

        local kind = type(element)
        if kind == 'string' then
            if #element > careful_bytes then
                count = append_string(pieces, count, element)
            else
                pieces[count + 1], pieces[count + 2], pieces[count + 3] = '\255', element, '\255'
                count, marks, units = count + 3, marks + 2, units + #element / BYTES_PER_UNIT
            end
        elseif kind == 'number' then
            count = append_number(pieces, count, element)
        elseif kind == 'table' then
            left, units = left - units, 0
            if left < 0 then
                count = settle(pieces, count)
            end
            count = append_table(pieces, count, element, depth + 1)
        else
            count = count + 1
            if kind == 'boolean' then
                pieces[count] = element and 'true' or 'false'
            elseif element == null or element == nil then
                pieces[count] = 'null'
            else
                error('an unsupported type')
            end
        end
        left, units = left - units - VALUE_UNITS, 0
        if left < 0 then
            count = settle(pieces, count)
        end

        if not length then
            heads, key, element = later_heads, next(value, key)
            if key == nil then
                pieces[count + 1] = '}'
                return count + 1
            end
        elseif key == length then
            pieces[count + 1] = ']'
            return count + 1
        else
            key = key + 1
            element = rawget(value, key)
        end
    end
end

-- Return what is left of the grant, and the text. That is false if a string has a mark, and was not sent alone.
local function encode(grant, value, is_careful)
    depth_max = settings.encode_max_depth < DEPTH_MAX and settings.encode_max_depth or DEPTH_MAX
    number_format = settings.encode_number_precision ~= 14 and '%.' .. settings.encode_number_precision .. 'g'
    left, unwritten, numbers, number_count, marks = grant, 0, {}, 0, 0
    first_heads, later_heads, room_for_heads = {}, {}, nil
    careful_bytes, empty_places = is_careful and 0 or ALONE_BYTES, tables.price_of_empty_places()
    local pieces = {}
    local count = (type(value) == 'table' and append_table or append_string)(pieces, 0, value, 1)
    local part = concat(pieces, '', 1, count)
    return left, bulk.finish(marks + number_count, 'template', part, unpack(numbers, 1, number_count))
end

local general, run = require('json_encode'), bulk.run
local encode_generally, escape = general.encode, general.escape
local FEW_PIECES, FEW_BYTES = 256, 256 -- Python is not worth a call for these.

-- Append a small and plain table as JSON, not as a template, while the hook counts. Return nil for other tables.
local function append_small(pieces, count, value)
    local separator, index, before = '{"', 0, count
    for key, element in next, value do
        if key == index + 1 and separator == '{"' then
            if key == 2 and (count - before) * #value > FEW_PIECES then
                return nil -- The other elements are probably like the first.
            end
            index, count = key, count + 1
            pieces[count] = key == 1 and '[' or ','
        elseif index == 0 and type(key) == 'string' and #key <= FEW_BYTES then
            pieces[count + 1], pieces[count + 2], pieces[count + 3] = separator, escape(key), '":'
            separator, count = ',"', count + 3
        else
            return nil
        end
        local kind = type(element)
        if count > FEW_PIECES then
            return nil
        elseif kind == 'string' and #element <= FEW_BYTES then
            pieces[count + 1], pieces[count + 2], pieces[count + 3] = '"', escape(element), '"'
            count = count + 3
        elseif kind == 'number' and element - element == 0 then
            pieces[count + 1], count = element, count + 1
        elseif kind == 'boolean' or element == null then
            pieces[count + 1], count = element == null and 'null' or element and 'true' or 'false', count + 1
        else
            count = kind == 'table' and append_small(pieces, count, element)
            if not count then
                return nil
            end
        end
    end
    pieces[count + 1] = index > 0 and ']' or separator == '{"' and '{}' or '}'
    return count + 1
end

return function(value, current_settings)
    local kind = type(value)
    if kind == 'table' and not current_settings.changed then
        local pieces = {}
        if append_small(pieces, 0, value) then
            return (made(concat(pieces)))
        end
    end
    if kind == 'table' or kind == 'string' and #value > FEW_BYTES then
        settings = current_settings
        local ok, text = run(encode, value, false)
        if ok and not text then
            ok, text = run(encode, value, true)
        end
        settings, empty_places = nil, nil
        if ok then
            return (made(text))
        end
    end
    return (encode_generally(value, current_settings))
end
