-- Keeps the functions of Lua under their names. They are called as `native.rep(...)`, so that errors have
-- these names.

local core = ...
core.native = {}
for _, library in ipairs({ _G, string, table, coroutine }) do
  for name, value in pairs(library) do core.native[name] = value end
end
core.native.random, core.native.randomseed = math.random, math.randomseed
core.globals = {}

-- Patterns for what Lua says of our own files.
core.own_names = "^@respraft/"
core.own_position = "respraft/%w+%.lua:%d+: "
