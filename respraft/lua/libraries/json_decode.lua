-- Lua values from JSON, for the library `cjson`.
--
-- `text` ends in a zero byte and has no other one. The functions that read something get the position where it
-- begins. They return it, and the position behind it. If it is malformed, they return nil, the problem, and its
-- position.

local require, charge_bytes, made = ...
local arguments = require('arguments')
local fail, DEPTH_MAX = arguments.fail, arguments.DEPTH_MAX
local byte, char, concat, find, floor = string.byte, string.char, table.concat, string.find, math.floor
local ipairs, match, sub, tonumber, type = ipairs, string.match, string.sub, tonumber, type
local null = require('null')

local PATTERN_COST = 8 -- A pattern takes so much longer for a character than a copy.
local SPACE, QUOTE, COMMA, COLON, BRACE_END, BRACKET_END = byte(' ",:}]', 1, 6)

-- How to read a value, for each first character.
local READERS = {}

-- Strings

local ESCAPES = {
    ['"'] = '"', ['\\'] = '\\', ['/'] = '/', b = '\b', f = '\f', n = '\n', r = '\r', t = '\t',
}

local function utf8(code)
    if code < 0x80 then
        return char(code)
    elseif code < 0x800 then
        return char(0xC0 + floor(code / 0x40), 0x80 + code % 0x40)
    end
    local last, middle = 0x80 + code % 0x40, 0x80 + floor(code / 0x40) % 0x40
    if code < 0x10000 then
        return char(0xE0 + floor(code / 0x1000), middle, last)
    end
    return char(0xF0 + floor(code / 0x40000), 0x80 + floor(code / 0x1000) % 0x40, middle, last)
end

-- Read an escape like \u00e9, or two of them that are a pair of surrogates.
local function read_unicode(text, position)
    local code = tonumber(match(text, '^\\u(%x%x%x%x)', position) or '', 16)
    if not code then
        return nil
    elseif code < 0xD800 or code > 0xDFFF then
        return utf8(code), position + 6
    end
    local low = tonumber(match(text, '^\\u(%x%x%x%x)', position + 6) or '', 16)
    if code > 0xDBFF or not low or low < 0xDC00 or low > 0xDFFF then
        return nil
    end
    return utf8(0x10000 + (code - 0xD800) * 0x400 + low - 0xDC00), position + 12
end

-- Read the rest of a string, from behind its first quote.
local function read_escaped_string(text, position)
    local pieces = {}
    while true do
        local plain, stop = match(text, '^([^"\\%z]*)()', position)
        local mark, letter = sub(text, stop, stop), sub(text, stop + 1, stop + 1)
        local character
        if mark == '"' then
            return made(concat(pieces) .. plain), stop + 1
        elseif mark ~= '\\' then
            return nil, 'unexpected end of string', stop
        elseif letter == 'u' then
            character, position = read_unicode(text, stop)
        else
            character, position = ESCAPES[letter], stop + 2
        end
        if not character then
            return nil, letter == 'u' and 'invalid unicode escape code' or 'invalid escape code', stop
        end
        pieces[#pieces + 1] = made(plain)
        pieces[#pieces + 1] = character
    end
end

local function read_string(text, position)
    local stop = find(text, '"', position + 1, true)
    if stop then
        local content = sub(text, position + 1, stop - 1)
        if not find(content, '\\', 1, true) then
            return made(content), stop + 1
        end
    end
    return read_escaped_string(text, position + 1)
end

READERS[QUOTE] = read_string

-- Numbers and words

-- The characters that can follow the first digits of a number.
local IN_NUMBER = {}
for _, mark in ipairs({ byte('.eExX', 1, -1) }) do
    IN_NUMBER[mark] = true
end
-- The forms of numbers that C's strtod accepts, each with what can follow.
local NUMBERS = {
    { '^[+-]?0[xX]%x+%.?%x*()', '^[pP][+-]?%d+()' },
    { '^[+-]?0[xX]%.%x+()', '^[pP][+-]?%d+()' },
    { '^[+-]?%d+%.?%d*()', '^[eE][+-]?%d+()' },
    { '^[+-]?%.%d+()', '^[eE][+-]?%d+()' },
    { '^[+-]?[iI][nN][fF]()', '^[iI][nN][iI][tT][yY]()' },
    { '^[+-]?[nN][aA][nN]()', '^$' },
}
-- Numbers that JSON does not allow. The setting decode_invalid_numbers allows them.
local INVALID_NUMBERS = { '^%+', '^-?0[xX%d]', '^-?[iI][nN][fF]', '^-?[nN][aA][nN]' }

local function is_invalid_number(text, position)
    for _, pattern in ipairs(INVALID_NUMBERS) do
        if find(text, pattern, position) then
            return true
        end
    end
    return false
end

local function read_number(text, position, _, settings)
    if not settings.decode_invalid_numbers and is_invalid_number(text, position) then
        return nil, 'invalid number', position
    end
    local digits, after = match(text, '^(-?%d+)()', position)
    if digits and not IN_NUMBER[byte(text, after)] then
        return made(digits) - 0, after -- Adding 0 would lose the sign of -0.
    end
    for _, form in ipairs(NUMBERS) do
        after = match(text, form[1], position)
        if after then
            after = match(text, form[2], after) or after
            return tonumber(made(sub(text, position, after - 1))), after
        end
    end
    return nil, 'invalid number', position
end

local function read_word(text, position, depth, settings)
    if sub(text, position, position + 3) == 'true' then
        return true, position + 4
    elseif sub(text, position, position + 4) == 'false' then
        return false, position + 5
    elseif sub(text, position, position + 3) == 'null' then
        return null, position + 4
    elseif settings.decode_invalid_numbers and is_invalid_number(text, position) then
        return read_number(text, position, depth, settings)
    end
    return nil, 'invalid token', position
end

for _, mark in ipairs({ byte('-0123456789', 1, -1) }) do
    READERS[mark] = read_number
end
for _, mark in ipairs({ byte('tfnNiI+', 1, -1) }) do
    READERS[mark] = read_word
end

-- Arrays and objects

-- What errors call the token that begins with a character, or that has a value of a type.
local TOKENS = {
    ['{'] = 'T_OBJ_BEGIN', ['}'] = 'T_OBJ_END', ['['] = 'T_ARR_BEGIN', [']'] = 'T_ARR_END',
    [':'] = 'T_COLON', [','] = 'T_COMMA', ['\0'] = 'T_END',
    string = 'T_STRING', number = 'T_NUMBER', boolean = 'T_BOOLEAN', userdata = 'T_NULL',
}

-- Raise the error for the token at `position`, where something else was expected.
local function fail_at(expected, text, position, settings)
    charge_bytes((#text - position) * PATTERN_COST)
    local found = TOKENS[sub(text, position, position)]
    if not found then
        local read = READERS[byte(text, position)]
        local value, problem, place = nil, 'invalid token', position
        if read then
            value, problem, place = read(text, position, 0, settings)
        end
        if value ~= nil then
            found = TOKENS[type(value)]
        else
            found, position = problem, place
        end
    end
    fail('Expected %s but found %s at character %d', expected, found, position)
end

-- Return the next character that is not blank, as a number, and its position.
local function next_mark(text, position)
    local mark = byte(text, position)
    if mark <= SPACE then
        position = match(text, '^[ \t\n\r]*()', position)
        mark = byte(text, position)
    end
    return mark, position
end

local function read_value(text, position, depth, settings)
    local mark, value, after = byte(text, position)
    if mark <= SPACE then
        mark, position = next_mark(text, position)
    end
    local read = READERS[mark]
    if read then
        value, after = read(text, position, depth, settings)
    end
    if value == nil then
        fail_at('value', text, position, settings)
    end
    return value, after
end

local function read_key(text, position, settings)
    -- This pattern takes the whole key. One that also had the colon would try all shorter keys without one.
    local key, after = match(text, '^ ?"([^"\\]*)()', position)
    if key then
        local quote, colon = byte(text, after, after + 1)
        if quote == QUOTE and colon == COLON then
            return made(key), after + 2
        end
    end
    local mark
    mark, position = next_mark(text, position)
    key, after = nil, position
    if mark == QUOTE then
        key, after = read_string(text, position)
    end
    if not key then
        fail_at('object key string', text, position, settings)
    end
    mark, position = next_mark(text, after)
    if mark ~= COLON then
        fail_at('colon', text, position, settings)
    end
    return key, position + 1
end

-- Read a comma or the `last` character of an array or object. Return whether it is a comma.
local function read_comma(text, position, last, expected, settings)
    local mark = byte(text, position)
    if mark <= SPACE then
        mark, position = next_mark(text, position)
    end
    if mark ~= COMMA and mark ~= last then
        fail_at(expected, text, position, settings)
    end
    return mark == COMMA, position + 1
end

-- Enter an array or object. Return the position of its first element, or else nil and the position behind it.
local function enter(text, position, last, depth, settings)
    if depth > settings.decode_max_depth or depth > DEPTH_MAX then
        fail('Found too many nested data structures (%d) at character %d', depth, position)
    end
    local mark, first = next_mark(text, position + 1)
    if mark == last then
        return nil, first + 1
    end
    return first
end

READERS[byte('[')] = function(text, position, depth, settings)
    local array, length, goes_on = {}, 0, true
    local first, after = enter(text, position, BRACKET_END, depth + 1, settings)
    if not first then
        return array, after
    end
    position = first
    while goes_on do
        length = length + 1
        array[length], position = read_value(text, position, depth + 1, settings)
        goes_on, position = read_comma(text, position, BRACKET_END, 'comma or array end', settings)
    end
    return array, position
end

READERS[byte('{')] = function(text, position, depth, settings)
    local object, key, goes_on = {}, nil, true
    local first, after = enter(text, position, BRACE_END, depth + 1, settings)
    if not first then
        return object, after
    end
    position = first
    while goes_on do
        key, position = read_key(text, position, settings)
        object[key], position = read_value(text, position, depth + 1, settings)
        goes_on, position = read_comma(text, position, BRACE_END, 'comma or object end', settings)
    end
    return object, position
end

return function(text, settings)
    charge_bytes(#text * PATTERN_COST)
    if find(text, '^%z.') or find(text, '^.%z') then
        fail('JSON parser does not support UTF-16 or UTF-32')
    end
    local zero = find(text, '\0', 1, true)
    text = made(zero and sub(text, 1, zero) or text .. '\0')
    local value, position = read_value(text, 1, 0, settings)
    local mark
    mark, position = next_mark(text, position)
    if mark ~= 0 then
        fail_at('the end', text, position, settings)
    end
    return value
end
