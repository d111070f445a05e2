-- What both encoders want to know about the keys of a table.

local next, type = next, type

local INT_END = 2 ^ 31

-- Return the number of keys, and the highest key if all of them are integers from 1 on.
--
-- The third result is the type of a key that is neither a string, a number nor a boolean. If there are several
-- types, it is the first one by name.
return function(value)
    local count, highest, unordered = 0, 0, nil
    for key in next, value do
        count = count + 1
        local kind = type(key)
        if kind == 'number' and highest and key >= 1 and key < INT_END and key % 1 == 0 then
            highest = key > highest and key or highest
        else
            highest = nil
            if kind ~= 'string' and kind ~= 'number' and kind ~= 'boolean' then
                unordered = unordered and unordered < kind and unordered or kind
            end
        end
    end
    return count, highest, unordered
end
