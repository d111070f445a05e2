-- math.random, with the numbers that Redis gives for a seed: the generator of drand48, 48 bits wide.

local core = ...
local floor, native, select, tonumber = math.floor, core.native, select, tonumber
local HALF = 2 ^ 24
local MOST = 2 ^ 31 - 1

local high, low = 0, 0
local fresh -- A seed that was not used yet.

-- Begin again from a number of up to 48 bits.
local function seed(state)
  fresh = state
end

-- A run without a seed stops when `random` divides it.
local NO_SEED = setmetatable({}, { __div = function() core.stop("seed") end })

function core.seed(state)
  fresh = state < 0 and NO_SEED or state
end

-- The factor is 0x5DEECE66D. Numbers hold 53 bits, so it is multiplied in halves of 24 bits.
local function random()
  if fresh then high, low, fresh = floor(fresh / HALF), fresh % HALF, nil end
  local product = 0xECE66D * low + 0xB
  high = (floor(product / HALF) + 0xECE66D * high + 0x5DE * low) % HALF
  low = product % HALF
  return floor((high * HALF + low) / 2 ^ 17) % MOST / MOST
end
core.random = random

-- C takes only the lower 32 bits of a number. Return them, or nil for what is no number or infinite.
local function to_int(value)
  value = tonumber(value)
  if not value or value ~= value or value == math.huge or value == -math.huge then return nil end
  value = (value < 0 and -floor(-value) or floor(value)) % 2 ^ 32
  return value < 2 ^ 31 and value or value - 2 ^ 32
end
core.to_int = to_int

-- Wrong arguments go to the function of Lua, which refuses them.
function core.math_random(...)
  local count = select("#", ...)
  if count == 0 then return random() end
  local first, last = ...
  first, last = to_int(first), to_int(last)
  if count == 1 and first and first >= 1 then return floor(random() * first) + 1 end
  if count == 2 and first and last and first <= last then
    return floor(random() * (last - first + 1)) + first
  end
  native.random(...)
  core.fail("bad argument #1 to 'random' (interval is empty)")
end

function core.math_randomseed(...)
  local number = to_int(...)
  if not number then
    native.randomseed(...)
    number = 0
  end
  seed(number % 2 ^ 32 * 2 ^ 16 + 0x330E)
end
