-- Numbers as the bytes that C has for them, in big-endian order. 64 bits are a pair of words: high, low.

local byte, char, floor, frexp, ldexp = string.byte, string.char, math.floor, math.frexp, math.ldexp
local abs, huge = math.abs, math.huge

local WORD = 2 ^ 32
local SIGN = 2 ^ 31
local DOUBLE_INFINITY, FLOAT_INFINITY = 0x7FF00000, 0x7F800000
-- The NaN of 0/0 on x86. Other processors have other ones, but all nodes must write the same bytes.
local DOUBLE_NAN, FLOAT_NAN = 0xFFF80000, 0xFFC00000
local DOUBLE_NORMAL_MIN, FLOAT_NORMAL_MIN = 2 ^ -1022, 2 ^ -126
local FLOAT_END = 2 ^ 128

local function word_to_bytes(word)
    return char(floor(word / 2 ^ 24), floor(word / 2 ^ 16) % 256, floor(word / 256) % 256, word % 256)
end

local function bytes_to_word(text, position)
    local a, b, c, d = byte(text, position, position + 3)
    return ((a * 256 + b) * 256 + c) * 256 + d
end

local function truncate(number)
    return number < 0 and -floor(-number) or floor(number)
end

-- Return the two's complement of `number` without its fraction. Larger numbers give the same as on x86.
local function integer_to_words(number)
    if number ~= number or number < -2 ^ 63 then
        return SIGN, 0
    elseif number >= 2 ^ 64 then
        return 0, 0
    end
    number = truncate(number)
    return floor(number / WORD) % WORD, number % WORD
end

local function words_to_integer(high, low)
    return (high < SIGN and high or high - WORD) * WORD + low
end

local function sign_bit(number)
    return (number < 0 or 1 / number < 0) and SIGN or 0
end

local function double_to_words(number)
    if number ~= number then
        return DOUBLE_NAN, 0
    end
    local sign, size = sign_bit(number), abs(number)
    if size == huge then
        return sign + DOUBLE_INFINITY, 0
    end
    local exponent, mantissa = 0, ldexp(size, 1074)
    if size >= DOUBLE_NORMAL_MIN then
        mantissa, exponent = frexp(size)
        mantissa, exponent = ldexp(mantissa, 53) - 2 ^ 52, exponent + 1022
    end
    return sign + exponent * 2 ^ 20 + floor(mantissa / WORD), mantissa % WORD
end

local function words_to_double(high, low)
    local sign = high < SIGN and 1 or -1
    local exponent = floor(high / 2 ^ 20) % 2 ^ 11
    local mantissa = high % 2 ^ 20 * WORD + low
    if exponent == 0 then
        return sign * ldexp(mantissa, -1074)
    elseif exponent == 2 ^ 11 - 1 then
        return mantissa == 0 and sign * huge or 0 / 0
    end
    return sign * ldexp(mantissa + 2 ^ 52, exponent - 1075)
end

-- Return the 32 bits of the float that is nearest to `number`.
local function float_to_word(number)
    if number ~= number then
        return FLOAT_NAN
    end
    local sign, size = sign_bit(number), abs(number)
    if size >= FLOAT_END then
        return sign + FLOAT_INFINITY
    end
    local exponent, mantissa = 0, ldexp(size, 149)
    if size >= FLOAT_NORMAL_MIN then
        mantissa, exponent = frexp(size)
        mantissa, exponent = ldexp(mantissa, 24) - 2 ^ 23, exponent + 126
    end
    -- A double of this size has no bits for a fraction, so the addition rounds. A carry goes to the exponent.
    mantissa = mantissa + 2 ^ 52 - 2 ^ 52
    return sign + exponent * 2 ^ 23 + mantissa
end

local function word_to_float(word)
    local sign = word < SIGN and 1 or -1
    local exponent, mantissa = floor(word / 2 ^ 23) % 2 ^ 8, word % 2 ^ 23
    if exponent == 0 then
        return sign * ldexp(mantissa, -149)
    elseif exponent == 2 ^ 8 - 1 then
        return mantissa == 0 and sign * huge or 0 / 0
    end
    return sign * ldexp(mantissa + 2 ^ 23, exponent - 150)
end

return {
    truncate = truncate,
    word_to_bytes = word_to_bytes,
    bytes_to_word = bytes_to_word,
    integer_to_words = integer_to_words,
    words_to_integer = words_to_integer,
    double_to_words = double_to_words,
    words_to_double = words_to_double,
    float_to_word = float_to_word,
    word_to_float = word_to_float,
}
