-- Counts the work of a script, and stops the script past the limit in a way that it cannot catch.
-- One unit is one instruction of Lua. Functions in C charge for what they do.
--
-- The instructions of the sandbox count, too, and all releases of a feature level must count the same. So a
-- change in any file of the sandbox keeps the number of instructions, and the places among them at which
-- `spent` is read and written (`tests/unit/lua/test_counts.py`).
--
-- Code for level 4 stands in marked sections, which lower levels and workers do not load (`lua/sources.py`).

local core = ...
local error, find, max, min, rawget = error, string.find, math.max, math.min, rawget
local select, type = select, type
local sethook, weigh_strings = debug.sethook, core.host.weigh_strings
local period, bytes_per_unit = core.period, core.bytes_per_unit

local STOPPED = "the script was stopped"
local NO_MEMORY = "not enough memory"

local LONG_BYTES, FREE_STRINGS, FREE_DIGITS = 32, 500, 250
local PRIME = 2 ^ 31 - 1

local spent, work_max = 0, math.huge
local odd_keys, doubles, deleted = 0, 0, 0 -- In tables.
local next_sample, drawn = 0, 1 -- See `core.made`.
local stopped = false
local first_reason -- It outlasts `stopped`, because a tick can come while `end_run` resets that.
local price = 1 -- What an instruction costs.
local long_strings = 0
local clock = 0 -- See `core.clock_units`.
local call_units, earning_calls_max = core.call_units, core.earning_calls_max
local earning_calls = 0 -- How many more calls raise the limit in this run.

local OWN_PRICE = 1 / 6 -- The slowest instructions of scripts take much longer than those of the sandbox.

-- A tick is lost if it comes between reading and writing `spent`, and a loop can have all its ticks there. So
-- the ticks have a limit of their own. It leaves room for the instructions that do not count.
local INSTRUCTIONS_PER_UNIT_MAX = 12
local ticks_max, ticks_left = 0, math.huge

local tick

local function stop(reason)
  first_reason = first_reason or reason
  stopped, ticks_left = first_reason, 0
  sethook(tick, "", period) -- What still runs has a whole period, and no more.
  error(STOPPED, 0)
end

local function stop_at_tick()
  if work_max < math.huge then stop("work") end -- Otherwise the run has ended.
end

assert(period == 250, "a constant saves an instruction in `tick`")

function tick()
  local total, left = spent + 250 * price, ticks_left - 1
  spent = total
  ticks_left = left
  if total > work_max or left < 0 then stop_at_tick() end
end

local function charge(units)
  if units > 0 then spent = spent + units end -- Not for a NaN.
  if spent > work_max or stopped then stop("work") end
end

-- Take back the cost of instructions that have just run.
function core.refund(units)
  spent = spent - units
end

-- Lua ends the process if it has no memory to grow the stack of a coroutine that does not run. There is always
-- room for a few values.
local has_room, FEW_VALUES = core.host.has_room, 16

-- Charge for resuming a coroutine with so many values.
function core.charge_resume(count)
  spent = spent + 10
  if spent > work_max then stop("work") end
  if count > FEW_VALUES and not has_room() then stop("memory") end
end

local EARNING_UNITS = 16 -- The instructions of `charge_call` do not count.

-- Charge for calling a command. The call raises the limit, so that a script can work on many jobs of a queue.
function core.charge_call(units)
  if earning_calls > 0 then earning_calls, work_max = earning_calls - 1, work_max + call_units end
  charge(units - EARNING_UNITS)
end

-- Begin a run, which may spend so many units. The count of instructions begins anew, too. `seed` is the same
-- on every node.
function core.begin(units, seed)
  sethook(tick, "", period) -- What is left of the last period must not end behind the next line.
  spent, work_max, stopped, first_reason = 0, units, false, nil
  odd_keys, doubles, deleted, clock = 0, 0, 0, 0
  earning_calls = earning_calls_max
  ticks_max = (units + earning_calls_max * call_units) * INSTRUCTIONS_PER_UNIT_MAX / period
  ticks_left = ticks_max
  next_sample, drawn = FREE_STRINGS, seed % PRIME + 1
  sethook(tick, "", period)
end

-- Count the instructions of another coroutine. A coroutine begins with a new count, so it pays for a whole
-- one.
function core.watch(thread)
  charge(period)
  sethook(thread, tick, "", period)
end

-- The script has ended. What runs until `end_run` belongs to the sandbox.
function core.end_script()
  price = price * OWN_PRICE
end

-- End the run. Return the units that it spent, and the limit that stopped it.
function core.end_run()
  local reason = stopped
  work_max, stopped, price, long_strings = math.huge, false, 1, 0
  return spent, reason
end

-- Call this behind `end_run`. Return the least that the run costs, however many ticks it has lost.
function core.end_ticks()
  local left = ticks_left
  ticks_left = math.huge
  return core.ticks_are_free and -math.huge or (ticks_max - left) * period / INSTRUCTIONS_PER_UNIT_MAX
end

-- Strings can make Lua slow by what they contain (`lua/strings.py`). So Python looks at strings with a long
-- number in front, and at all long strings once there are many.
-- Before a run.
function core.set_price(new_price)
  price = new_price
end

function core.raise_price(units, new_price)
  price = max(price, new_price)
  charge(units)
end

local function weigh_long(text)
  long_strings = long_strings + 1
  if #text > bytes_per_unit then charge(#text / bytes_per_unit) end
  if long_strings > FREE_STRINGS or #text > FREE_DIGITS and find(text, "^[%s%d%.%+%-nN]") then
    core.raise_price(weigh_strings(text))
  end
end

-- Python looks at some of the short strings, too. Nobody can know at which.
local SAMPLED = 64

local function weigh_short(text)
  drawn = drawn * 16807 % PRIME
  next_sample = drawn % SAMPLED
  core.raise_price(weigh_strings(text))
end

-- Charge for a string that was made, and return it.
function core.made(text, ...)
  if #text >= LONG_BYTES then
    weigh_long(text)
  elseif next_sample == 0 then
    weigh_short(text)
  else
    next_sample = next_sample - 1
  end
  return text, ...
end
local made = core.made

-- Charge for a function in C that goes through a text character by character.
local CHARACTERS_PER_UNIT = 64

function core.charge_characters(count)
  if count > CHARACTERS_PER_UNIT then charge(count / CHARACTERS_PER_UNIT) end
end

-- C compares strings in pieces that end with a zero byte. Return what that costs.
local ZERO_BYTES_PER_UNIT = 32

function core.comparison_cost(one, other)
  local length = min(#one, #other)
  if length < bytes_per_unit then return 0 end
  return length / (find(one, "\0", 1, true) and ZERO_BYTES_PER_UNIT or bytes_per_unit)
end
local comparison_cost = core.comparison_cost

local function count_values(...)
  charge(select("#", ...) / 8)
end

-- Some tables make Lua slow by what was put into them:
--  * Numbers that are no small integers can all have the same place in the hash table.
--  * Lua finds the length of a list by doubling. If all these numbers are keys, it looks at each element.
--  * `next` goes over all places that are empty.
local USUAL, DOUBLES_MAX = 2 ^ 20, 8
local ODD_KEYS_PER_PRICE, DELETED_PER_UNIT = 200, 300
-- Looking at a stored value, or at a joined string, takes more instructions than these. They do not count.
local STORE_UNITS, JOIN_UNITS = 12, 20

local function note_odd(contents, key)
  odd_keys = odd_keys + 1
  price = max(price, 1 + odd_keys / ODD_KEYS_PER_PRICE)
  if type(contents) ~= "table" or key ~= key then return end
  if rawget(contents, key * 2) ~= nil or rawget(contents, key / 2) ~= nil then
    doubles = doubles + 1
    if doubles > DOUBLES_MAX then stop("work") end
  end
end

-- Called before a table is gone through from its beginning.
function core.charge_deleted()
  if deleted > DELETED_PER_UNIT then charge(deleted / DELETED_PER_UNIT) end
end

-- Called by the instructions that `lua/bytecode.py` inserts: with a string that was made, with two values that
-- will be compared, or with a table, a key, a value and true. With true alone it returns the function that
-- takes all values of `...`.
function core.weigh_with_any_keys(one, other, value, is_stored)
  if is_stored then
    spent = spent - STORE_UNITS
    if value == nil then deleted = deleted + 1 end
    if type(other) == "number" and not (other < USUAL and other > -USUAL and other % 1 == 0) then
      note_odd(one, other)
    end
  elseif other == nil then
    if one == true then return count_values end
    if type(one) == "string" then
      spent = spent - JOIN_UNITS
      made(one)
    end
  elseif type(one) == "string" and type(other) == "string" then
    charge(comparison_cost(one, other))
  end
end

-- The same with as many instructions, but a key that is neither a number nor a string stops the run. It begins
-- again with `stand_ins.lua`.
function core.weigh_with_plain_keys(one, other, value, is_stored)
  if is_stored then
    local total = spent - 12 -- STORE_UNITS.
    if value == nil then
      spent = total
      deleted = deleted + 1
      local kind = type(other)
      if kind == "number" then
        local key = other
        if not (key < USUAL and key > -USUAL and key % 1 == 0) then note_odd(one, key) end
      elseif kind ~= "string" then
        stop("keys")
      end
    else
      spent = total
      local kind = type(other)
      if kind == "number" then
        local key = other
        if not (key < USUAL and key > -USUAL and key % 1 == 0) then note_odd(one, key) end
      elseif kind ~= "string" then
        stop("keys")
      end
    end
  elseif other == nil then
    if one == true then return count_values end
    if type(one) == "string" then
      spent = spent - JOIN_UNITS
      made(one)
    end
  elseif type(one) == "string" and type(other) == "string" then
    charge(comparison_cost(one, other))
  end
end

core.weigh = core.keys == "plain" and core.weigh_with_plain_keys or core.weigh_with_any_keys
core.inserted = core.weigh
core.object_keys = { stop = core.keys == "plain" and function() stop("keys") end } -- For the libraries.

-- Let a limit through that was caught. Lua raises NO_MEMORY itself.
function core.check(message)
  if stopped then error(STOPPED, 0) end
  if message == NO_MEMORY then stop("memory") end
end

core.charge, core.stop = charge, stop

-- Return the work of the run for `os.clock`. It never falls, and rises with each call, whatever is refunded.
local CLOCK_STEP = 10

function core.advance_clock(units)
  clock = max(clock + CLOCK_STEP, units)
  return clock
end

function core.clock_units()
  return core.advance_clock(spent)
end

-- For `bulk.lua`, which works without the hook.

core.tick = tick

-- Charge for work with tables, which odd keys make slow.
function core.charge_priced(units)
  charge(units * (1 + odd_keys / ODD_KEYS_PER_PRICE))
end

-- Return a number that nobody can know before the run.
function core.draw()
  drawn = drawn * 16807 % PRIME
  return drawn
end

-- Return what it costs to go over the empty places of all tables.
function core.deleted_units()
  return deleted / DELETED_PER_UNIT
end

-- Functions that exchange code for the feature level of the state. A test in that code would be one more instruction.
core.switches = {}

-- `compat.py` explains the switches.
function core.set_switches(shares_work, charges_overhead, orders_object_keys, has_bulk_codecs, has_server)
  core.shares_work, core.unordered_keys = shares_work, not orders_object_keys
  core.charges_overhead, core.ticks_are_free = charges_overhead, not charges_overhead
  core.has_bulk_codecs, core.has_server = has_bulk_codecs, has_server
  for index = 1, #core.switches do core.switches[index]() end
end

-- <charges_lua_operands>

-- A loop can be made to have all its ticks where they are lost, and long lists of values are copied by each call and
-- each return that passes them on. So some ticks, and nobody knows which, change the period and look for such a list.
local TICKS_PER_LOOK, PERIOD_SPREAD = 16, 32
local FRAME_VALUES_MAX, COPIES_PER_UNIT = 256, 64
local getlocal, real_metatable, next = debug.getlocal, debug.getmetatable, next
local next_look = 0 -- In `ticks_left`.

local function look()
  if spent > work_max or ticks_left < 0 then return stop_at_tick() end
  local random = core.draw()
  next_look = max(0, ticks_left - random % (2 * TICKS_PER_LOOK - 1))
  sethook(tick, "", period - PERIOD_SPREAD + random % (2 * PERIOD_SPREAD + 1))
  -- Beyond the registers of the interrupted function, there are only the values of a list that it passes on.
  local count = FRAME_VALUES_MAX
  while getlocal(3, 2 * count) do count = 2 * count end
  if count > FRAME_VALUES_MAX then charge(TICKS_PER_LOOK * period * count / COPIES_PER_UNIT) end
end

function tick()
  local total, left = spent + 250 * price, ticks_left - 1
  spent = total
  ticks_left = left
  if total > work_max or left < next_look then look() end
end
core.tick = tick

-- For the instructions that `lua/bytecode.py` inserts before a concatenation.
local TEXT_REFUND = 12

function core.is_text(value)
  spent = spent - TEXT_REFUND
  local kind = type(value)
  return kind == "string" or kind == "number"
end

-- A new key that finds no free place makes Lua build its table anew. If keys come and go in a nearly full table, that
-- happens each time (`newkey` in ltable.c). Storing nil adds a key, too. So a table with many removals is counted
-- from time to time, and pays its size for each removal that has not made it smaller.
local FREE_REMOVALS, FIRST_COUNT, REMOVALS_PER_COUNT = 64, 16, 128
local REBUILT_PER_UNIT, COUNTED_REFUND, REMOVAL_REFUND = 16, 1.875, 12
local CHAIN_MAX = 100 -- Lua follows so many metatables.
local free_removals, removals_left, sizes

local function count_keys(contents)
  local size, earlier = 0, sizes[contents]
  for _ in next, contents do size = size + 1 end
  spent = spent - size * COUNTED_REFUND
  sizes[contents] = size
  if earlier then charge(min(size - earlier + REMOVALS_PER_COUNT, REMOVALS_PER_COUNT) * size / REBUILT_PER_UNIT) end
end

local function removes(contents, value)
  spent = spent - REMOVAL_REFUND
  free_removals = free_removals - 1
  if free_removals >= 0 or value ~= nil then return end
  if not sizes then removals_left, sizes = {}, {} end
  for _ = 1, CHAIN_MAX do
    if type(contents) ~= "table" then return end
    local left = (removals_left[contents] or FIRST_COUNT) - 1
    removals_left[contents] = left > 0 and left or REMOVALS_PER_COUNT
    if left == 0 then count_keys(contents) end
    local metatable = real_metatable(contents)
    if not metatable then return end
    contents = rawget(metatable, "__newindex")
  end
end
core.removes, core.rebuilt_per_unit = removes, REBUILT_PER_UNIT

-- Many long strings can collide before there are FREE_STRINGS of them.
local FEW_STRINGS, FREE_BYTES = 32, 2 ^ 19
local weigh_one, long_bytes = weigh_long, 0

function weigh_long(text)
  long_bytes = long_bytes + #text
  if long_bytes > FREE_BYTES and long_strings > FEW_STRINGS then long_strings = FREE_STRINGS end
  return weigh_one(text)
end

-- Charge for a function in C that turns each of many arguments from a string into a number, or the other way.
local COERCION_UNITS = 4

function core.charge_coercions(count)
  charge(count * COERCION_UNITS * price)
end

local begin = core.begin

function core.begin(units, seed)
  sethook()
  next_look, long_bytes, free_removals, removals_left, sizes = 0, 0, FREE_REMOVALS, nil, nil
  begin(units, seed)
  next_look = ticks_left - TICKS_PER_LOOK
end

-- </charges_lua_operands>
