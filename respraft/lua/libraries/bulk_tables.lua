-- What both bulk encoders want to know about a table.

local _, _, _, _, bulk = ...
local error, next, type = error, bulk.next, type
local deleted_units = bulk.deleted_units

local INT_END = 2 ^ 31
local STAND_INS_END = -2 ^ -800 -- Numbers between this and 0 stand in for objects (`lua/sandbox/stand_ins.lua`).

local tables = {
    COUNTING_UNITS = 0.125, -- For each key that `measure` counts.
}

-- Return the number of keys, and the highest key if all of them are integers from 1 on.
function tables.measure(value)
    local count, highest = 0, 0
    for key in next, value do
        count = count + 1
        if not highest then
            -- Only counting is left.
        elseif key ~= count and not (type(key) == 'number' and key >= 1 and key < INT_END and key % 1 == 0) then
            highest = nil
        elseif key > highest then
            highest = key
        end
    end
    return count, highest
end

-- Fail unless a key is a number that the script has used.
function tables.check_number_key(key)
    if type(key) ~= 'number' or key < 0 and key > STAND_INS_END then
        error('an unusual key')
    end
end

-- If the script has deleted many keys, return a function that says what the empty places of a table cost. Those of
-- all tables together cost `units`. So the first table pays, and each one that comes again.
function tables.price_of_empty_places()
    local units = deleted_units()
    if units < 1 then
        return nil
    end
    local seen
    return function(value)
        local cost = (not seen or seen[value]) and units or 0
        seen = seen or {}
        seen[value] = true
        return cost + 0.5
    end
end

return tables
