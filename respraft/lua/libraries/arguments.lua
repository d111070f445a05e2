-- Errors, argument checks and limits for the libraries, as in Lua's C API, which the libraries of Redis use.
--
-- Functions that may raise an error must not call each other in `return f(...)`: Lua forgets the caller then.

local require = ...
local truncate = require('numbers').truncate
local error, floor, format, getinfo = error, math.floor, string.format, debug.getinfo
local sub, tonumber, type = string.sub, tonumber, type

local LIBRARIES = '@respraft/libraries/'
local INTEGER_END = 2 ^ 63

local function in_library(level)
    local info = getinfo(level + 1, 'S')
    return info ~= nil and sub(info.source, 1, #LIBRARIES) == LIBRARIES
end

-- Return the level of the function that a script called, for a caller that wants to use getinfo.
-- Libraries can be thousands of levels deep, and getinfo takes longer for higher levels. So bisect.
local function called_function()
    local inside, outside = 2, 4
    while in_library(outside) do
        inside, outside = outside, outside * 2
    end
    while outside - inside > 1 do
        local middle = floor((inside + outside) / 2)
        if in_library(middle) then
            inside = middle
        else
            outside = middle
        end
    end
    return inside - 1
end

-- Raise an error that `pcall` catches. It names the line of the script that called the library.
local function fail(message, ...)
    error(format(message, ...), called_function() + 1)
end

local function argument_error(index, message)
    local info = getinfo(called_function(), 'n')
    if info.namewhat == 'method' then
        index = index - 1
        if index == 0 then
            fail("calling '%s' on bad self (%s)", info.name, message)
        end
    end
    fail("bad argument #%d to '%s' (%s)", index, info.name or '?', message)
end

-- The functions below check argument `index` with the given value. `count` is the number of arguments.

local function type_error(index, expected, value, count)
    local found = index > count and 'no value' or type(value)
    argument_error(index, format('%s expected, got %s', expected, found))
end

local function as_string(index, value, count)
    if type(value) == 'string' then
        return value
    elseif type(value) ~= 'number' then
        type_error(index, 'string', value, count)
    end
    return value .. ''
end

local function as_number(index, value, count)
    if type(value) == 'number' then
        return value
    end
    local number = type(value) == 'string' and tonumber(value)
    if not number then
        type_error(index, 'number', value, count)
    end
    return number
end

-- Return the argument without its fraction. Numbers beyond 64 bits all give the lowest integer, as on x86.
local function as_integer(index, value, count)
    local number = as_number(index, value, count)
    if not (number >= -INTEGER_END and number < INTEGER_END) then
        return -INTEGER_END
    end
    return truncate(number)
end

-- Return the last 32 bits of the argument as a signed integer.
local function as_int(index, value, count)
    return (as_integer(index, value, count) + 2 ^ 31) % 2 ^ 32 - 2 ^ 31
end

return {
    RESULTS_MAX = 7997, -- The function `unpack` of Lua cannot return more.
    DEPTH_MAX = 3999, -- Redis keeps two values for each open table on a stack for 8,000.
    fail = fail,
    argument_error = argument_error,
    as_string = as_string,
    as_number = as_number,
    as_integer = as_integer,
    as_int = as_int,
}
