-- The library `struct`: values as the fields of a C structure, with the sizes of 64-bit Linux.

local require, charge_bytes, made = ...
local arguments = require('arguments')
local numbers = require('numbers')
local band = require('bit').band
local byte, find, match, rep = string.byte, string.find, string.match, string.rep
local concat, frexp, min, reverse, sub = table.concat, math.frexp, math.min, string.reverse, string.sub
local select, tonumber, unpack = select, tonumber, unpack
local as_integer, as_number, as_string = arguments.as_integer, arguments.as_number, arguments.as_string
local argument_error, fail, RESULTS_MAX = arguments.argument_error, arguments.fail, arguments.RESULTS_MAX

local COUNT_MAX = 2 ^ 31 - 1
local INTEGER_SIZE_MAX = 32
local ALIGNMENT_DEFAULT = 8

local function write_integer(number, size)
    local high, low = numbers.integer_to_words(number)
    local bytes = rep('\0', size - 8) .. numbers.word_to_bytes(high) .. numbers.word_to_bytes(low)
    return sub(bytes, #bytes - size + 1)
end

-- Return the last 64 bits of `bytes`, as two words. `filler` comes in front of a shorter integer.
local function last_words(bytes, filler)
    bytes = rep(filler, 8 - #bytes) .. bytes
    return numbers.bytes_to_word(bytes, #bytes - 7), numbers.bytes_to_word(bytes, #bytes - 3)
end

local function read_unsigned(bytes)
    local high, low = last_words(bytes, '\0')
    return high * 2 ^ 32 + low
end

local function read_signed(bytes)
    local is_negative = bytes ~= '' and byte(bytes) >= 128
    return (numbers.words_to_integer(last_words(bytes, is_negative and '\255' or '\0')))
end

local function write_float(number)
    return numbers.word_to_bytes(numbers.float_to_word(number))
end

local function read_float(bytes)
    return numbers.word_to_float(numbers.bytes_to_word(bytes, 1))
end

local function write_double(number)
    local high, low = numbers.double_to_words(number)
    return numbers.word_to_bytes(high) .. numbers.word_to_bytes(low)
end

local function read_double(bytes)
    return numbers.words_to_double(last_words(bytes, ''))
end

-- All of these functions work in big-endian order.
local NUMBERS = {
    b = { size = 1, write = write_integer, read = read_signed },
    B = { size = 1, write = write_integer, read = read_unsigned },
    h = { size = 2, write = write_integer, read = read_signed },
    H = { size = 2, write = write_integer, read = read_unsigned },
    i = { size = 4, write = write_integer, read = read_signed },
    I = { size = 4, write = write_integer, read = read_unsigned },
    l = { size = 8, write = write_integer, read = read_signed },
    L = { size = 8, write = write_integer, read = read_unsigned },
    T = { size = 8, write = write_integer, read = read_unsigned },
    f = { size = 4, write = write_float, read = read_float },
    d = { size = 8, write = write_double, read = read_double },
}

-- Return the number that begins at `position` of `format`, or `default`, and the position behind it.
local function read_count(format, position, default)
    local digits = match(format, '^%d+', position)
    if not digits then
        return default, position
    end
    local count = tonumber(digits)
    if count > COUNT_MAX then
        fail('integral size overflow')
    end
    return count, position + #digits
end

-- Return the size of an option, and the position behind it. `position` is that behind its letter.
local function read_size(option, format, position)
    if option == 'i' or option == 'I' then
        local size, after = read_count(format, position, NUMBERS.i.size)
        if size > INTEGER_SIZE_MAX then
            fail('integral size %d is larger than limit of %d', size, INTEGER_SIZE_MAX)
        end
        return size, after
    elseif option == 'c' then
        local size, after = read_count(format, position, 1)
        return size, after
    elseif option == 'x' then
        return 1, position
    end
    return NUMBERS[option] and NUMBERS[option].size or 0, position
end

-- Return how many bytes come before a field of `size` bytes.
local function gap_before(size, layout)
    size = min(size, layout.alignment)
    return size < 2 and 0 or band(size - band(layout.length % INTEGER_SIZE_MAX, size - 1), size - 1)
end

local function new_layout(format)
    charge_bytes(#format)
    return { format = format, position = 1, length = 0, is_little = true, alignment = 1 }
end

-- Iterate over the options of a format: return an option, its size, and the gap before it.
-- The loop must add to `layout.length`.
local function next_option(layout)
    local option = sub(layout.format, layout.position, layout.position)
    if option == '' or option == '\0' then
        return nil
    end
    local size, after = read_size(option, layout.format, layout.position + 1)
    layout.position = after
    return option, size, option == 'c' and 0 or gap_before(size, layout)
end

-- Follow an option that is no field.
local function change(layout, option)
    if option == '<' or option == '>' then
        layout.is_little = option == '<'
    elseif option == '!' then
        local alignment, after = read_count(layout.format, layout.position, ALIGNMENT_DEFAULT)
        if frexp(alignment) ~= 0.5 then
            fail('alignment %d is not a power of 2', alignment)
        end
        layout.alignment, layout.position = alignment, after
    elseif option ~= ' ' then
        argument_error(1, "invalid format option '" .. option .. "'")
    end
end

-- Return the bytes of the option `c` or `s`.
local function write_text(option, size, text, index)
    if #text < size then
        argument_error(index + 1, 'string too short') -- Redis names the argument behind it.
    elseif option == 's' then
        return text .. '\0'
    end
    return size == 0 and text or sub(text, 1, size)
end

local function pack(...)
    local values, index = { ... }, 2
    local layout = new_layout(as_string(1, values[1], select('#', ...)))
    local pieces = {}
    for option, size, gap in next_option, layout do
        local bytes, number = '', NUMBERS[option]
        if number then
            bytes = number.write(as_number(index, values[index], index), size)
            bytes = layout.is_little and reverse(bytes) or bytes
            index = index + 1
        elseif option == 'c' or option == 's' then
            bytes = write_text(option, size, as_string(index, values[index], index), index)
            index = index + 1
        elseif option == 'x' then
            bytes = '\0'
        else
            change(layout, option)
        end
        pieces[#pieces + 1] = rep('\0', gap)
        pieces[#pieces + 1] = made(bytes)
        layout.length = layout.length + gap + #bytes
    end
    charge_bytes(layout.length)
    return (made(concat(pieces)))
end

-- Return the size of a `c0`, which is the value before it.
local function previous_size(value, rest)
    local size = tonumber(value)

-- <wraps_struct_sizes>
    if size and size >= 2 ^ 64 then -- Redis converts it to size_t, which gives 0 on x86-64.
        return 0
    end
-- </wraps_struct_sizes>
    if not size then
        fail("format 'c0' needs a previous size")
    elseif not (size > -1 and size < rest + 1) then
        argument_error(2, 'data string too short')
    end
    return numbers.truncate(size)
end

-- Return the length of the string that ends in a zero byte.
local function length_to_zero(data, start)
    local zero = find(data, '\0', start + 1, true)
    charge_bytes((zero or #data) - start)
    if not zero then
        fail('unfinished string in data')
    end
    return zero - start - 1
end

-- <unpacks_directly>

-- Drivers keep records as a few numbers and counted strings, such as 'Bc0Lc0' and 'dLc0', and unpack one for each
-- element of a list. The general code takes longer for that than the command that has read it.

local type, words_to_double = type, numbers.words_to_double
local FORMAT_BYTES_MAX = 16
local BYTE, INT, LONG, DOUBLE, CHARACTERS, ZERO = byte('BILdc0', 1, 6)

-- Read the fields of a format that has only B, I, L and d, each perhaps with c0 behind it. Return them and the next
-- position in a table. Return nothing for other formats, and if the data does not fit.
local function read_usual(format, data)
    local options, length = { byte(format, 1, -1) }, #data
    local values, count, at, place = { nil, nil, nil, nil }, 1, 1, 1
    local option = options[1]
    while option do
        local value
        if option == BYTE and at <= length then
            value, at = byte(data, at), at + 1
        elseif (option == LONG or option == DOUBLE) and at + 7 <= length then
            local a, b, c, d, e, f, g, h = byte(data, at, at + 7)
            local high, low = ((h * 256 + g) * 256 + f) * 256 + e, ((d * 256 + c) * 256 + b) * 256 + a
            value, at = option == LONG and high * 2 ^ 32 + low or words_to_double(high, low), at + 8
        elseif option == INT and at + 3 <= length then
            local a, b, c, d = byte(data, at, at + 3)
            value, at = ((d * 256 + c) * 256 + b) * 256 + a, at + 4
        else
            return
        end
        if options[place + 1] == CHARACTERS then
            local last = at + value - 1
            if options[place + 2] ~= ZERO or option == DOUBLE or last > length then
                return
            end
            value, at, place = made(sub(data, at, last)), last + 1, place + 2
        end
        values[count] = value
        count, place = count + 1, place + 1
        option = options[place]
    end
    values[count] = at
    return values, count
end

-- </unpacks_directly>

local function unpack_fields(...)
    local format, data, offset = ...

-- <unpacks_directly>
    if offset == nil and type(format) == 'string' and type(data) == 'string' and #format <= FORMAT_BYTES_MAX then
        local values, count = read_usual(format, data)
        if values then
            return unpack(values, 1, count)
        end
    end
-- </unpacks_directly>
    local argument_count = select('#', ...)
    local layout = new_layout(as_string(1, format, argument_count))
    data = as_string(2, data, argument_count)
    layout.length = offset == nil and 0 or as_integer(3, offset, argument_count) - 1
    if layout.length == -1 then
        argument_error(3, 'offset must be 1 or greater')
    end
    local values, count = {}, 0
    for option, size, gap in next_option, layout do
        local start = layout.length + gap
        if start < 0 or start + size > #data then
            argument_error(2, 'data string too short')
        elseif count >= RESULTS_MAX - 1 then
            fail('stack overflow (too many results)')
        end
        if option == 'c' and size == 0 then
            size = previous_size(values[count], #data - start)
            count = count - 1
        elseif option == 's' then
            size = length_to_zero(data, start)
        end
        if NUMBERS[option] or option == 'c' or option == 's' then
            local bytes = made(sub(data, start + 1, start + size))
            if NUMBERS[option] then
                bytes = NUMBERS[option].read(layout.is_little and reverse(bytes) or bytes)
            end
            count = count + 1
            values[count] = bytes
        elseif option ~= 'x' then
            change(layout, option)
        end
        layout.length = start + size + (option == 's' and 1 or 0)
    end
    values[count + 1] = layout.length + 1
    return unpack(values, 1, count + 1)
end

local function size(...)
    local layout = new_layout(as_string(1, (...), select('#', ...)))
    for option, size, gap in next_option, layout do
        if option == 's' then
            argument_error(1, "option 's' has no fixed size")
        elseif option == 'c' and size == 0 then
            argument_error(1, "option 'c0' has no fixed size")
        elseif not match(option, '[0-9A-Za-z]') then
            change(layout, option)
        end
        layout.length = layout.length + gap + size
    end
    return layout.length
end

return { pack = pack, unpack = unpack_fields, size = size }
