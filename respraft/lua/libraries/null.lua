-- What `cjson.null` is: a value that looks like the null pointer of Redis.

local null = newproxy(true)
local metatable = getmetatable(null)
metatable.__tostring = function()
    return 'userdata: (nil)'
end
metatable.__metatable = false

return null
