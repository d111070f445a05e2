-- The library `bit`: operations on 32 bits. Results are signed.

local require = ...
local as_number = require('arguments').as_number
local numbers = require('numbers')
local bytes_to_word, word_to_bytes = numbers.bytes_to_word, numbers.word_to_bytes
local abs, floor, frexp, min = math.abs, math.floor, math.frexp, math.min
local format, reverse, select, sub, upper = string.format, string.reverse, select, string.sub, string.upper

local WORD = 2 ^ 32
local SIGN = 2 ^ 31

-- `a AND b` for two digits of 4 bits, at a * 16 + b. It is made from the results for fewer bits.
local AND = { [0] = 0 }
for index = 1, 255 do
    local a, b = floor(index / 16), index % 16
    local last_bit = a % 2 * (b % 2)
    AND[index] = last_bit + 2 * AND[floor(a / 2) * 16 + floor(b / 2)]
end

local function signed(word)
    return word < SIGN and word or word - WORD
end

-- Return the last 32 bits of an argument as a number from 0 on, rounded to an integer.
local function word(index, value, count)
    local number = as_number(index, value, count)
    -- The C library adds this number and takes the last bits of the sum, also where the sum has lost some.
    local sum = number + 1.5 * 2 ^ 52
    if sum >= 2 ^ 52 and sum < 2 ^ 53 then
        return sum % WORD
    elseif sum - sum ~= 0 then
        return 0
    end
    return abs(frexp(sum)) * 2 ^ 53 % WORD
end

local function both(a, b)
    local result, place = 0, 1
    while a > 0 and b > 0 do
        local digit_a, digit_b = a % 16, b % 16
        result = result + AND[digit_a * 16 + digit_b] * place
        a, b, place = (a - digit_a) / 16, (b - digit_b) / 16, place * 16
    end
    return result
end

local function either(a, b)
    return a + b - both(a, b)
end

local function one_of(a, b)
    return a + b - 2 * both(a, b)
end

-- Make a function that applies `operation` to all arguments. Like C, it checks them from the last one on.
local function for_all(operation)
    return function(...)
        local values, count = { ... }, select('#', ...)
        local result = word(1, values[1], count)
        for index = count, 2, -1 do
            result = operation(result, word(index, values[index], count))
        end
        return signed(result)
    end
end

local function for_one(operation)
    return function(...)
        return signed(operation(word(1, (...), select('#', ...))))
    end
end

local function for_shift(operation)
    return function(...)
        local bits, places = ...
        bits = word(1, bits, select('#', ...))
        return signed(operation(bits, word(2, places, select('#', ...)) % 32))
    end
end

local function rotate(bits, places)
    bits = bits * 2 ^ places
    return bits % WORD + floor(bits / WORD)
end

local function tohex(...)
    local count = select('#', ...)
    local bits, digits = ...
    bits = word(1, bits, count)
    digits = count == 1 and 8 or signed(word(2, digits, count))
    if digits == 0 then
        return ''
    end
    local text = sub(format('%08x', bits), -min(abs(digits), 8))
    return digits < 0 and upper(text) or text
end

return {
    tobit = for_one(function(bits)
        return bits
    end),
    bnot = for_one(function(bits)
        return WORD - 1 - bits
    end),
    band = for_all(both),
    bor = for_all(either),
    bxor = for_all(one_of),
    lshift = for_shift(function(bits, places)
        return bits * 2 ^ places % WORD
    end),
    rshift = for_shift(function(bits, places)
        return floor(bits / 2 ^ places)
    end),
    arshift = for_shift(function(bits, places)
        return floor(signed(bits) / 2 ^ places) % WORD
    end),
    rol = for_shift(rotate),
    ror = for_shift(function(bits, places)
        return rotate(bits, (32 - places) % 32)
    end),
    bswap = for_one(function(bits)
        return bytes_to_word(reverse(word_to_bytes(bits)), 1)
    end),
    tohex = tohex,
}
