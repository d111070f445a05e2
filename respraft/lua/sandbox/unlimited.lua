-- Replaces the charges of `limits.lua` in a worker, where a script may run for long and make much garbage.
--
-- A script can tell when Lua collects garbage: by weak tables, and by the order of keys that it has deleted and set
-- again. So all nodes must collect at the same instruction. Lua's own collector goes by each byte in use, and stays
-- off. Here the instructions and the charges give an estimate of what the script has allocated. When that reaches
-- the size of the live data, rounded up to a power of two, everything is collected. Long strings that collide count
-- for more than their bytes, because each one makes the next slower until it is freed (`lua/strings.py`).

local core = ...
local collectgarbage, rawget, select, sethook, type = collectgarbage, rawget, select, debug.sethook, type
local globals, host, period, stop = core.globals, core.host, core.period, core.stop
local string_bytes_max, reply_bytes_max = core.string_bytes_max, core.reply_bytes_max
local long_bytes, sample_step, weigh_strings = core.long_bytes, core.sample_step, host.weigh_strings

local TICK_BYTES, UNIT_BYTES, STRING_BYTES = 8 * period, 128, 32 -- What each of these allocates, about.
local ALLOCATED_MIN = 2 ^ 24
local REPLY_UNIT_BYTES, REPLY_VALUE_BYTES = 64, 16 -- See `run.lua`.

local allocated, allocated_max = 0, ALLOCATED_MIN
local instructions_left = math.huge
local clock_end = 0 -- What `os.clock` will have counted when no instructions are left.
local next_sample = sample_step
local replied -- Bytes of the reply, or nil while the script runs.

local function collect()
  local keys, arguments = rawget(globals, "KEYS"), rawget(globals, "ARGV")
  globals.KEYS, globals.ARGV = keys or false, arguments or false -- As in `core.collect`.
  collectgarbage("collect")
  collectgarbage("stop")
  globals.KEYS, globals.ARGV = keys, arguments
  local live = host.note_collection()
  allocated, allocated_max = 0, ALLOCATED_MIN
  while allocated_max < live do allocated_max = 2 * allocated_max end
end

local function tick()
  allocated, instructions_left = allocated + TICK_BYTES, instructions_left - period
  if instructions_left < 0 then stop("work") end
  if allocated > allocated_max then collect() end
end

local function add_to_reply(bytes)
  replied = replied + bytes
  if replied > reply_bytes_max then stop("size") end
end

local function charge(units)
  if units > 0 then -- Not for a NaN.
    if replied then return add_to_reply(units * REPLY_UNIT_BYTES) end
    allocated, clock_end = allocated + units * UNIT_BYTES, clock_end + units
    if allocated > allocated_max then collect() end
  end
end

-- `string.rep` calls this before it makes its string.
function core.charge_characters(count)
  if replied then add_to_reply(count) end
  if count > string_bytes_max then stop("size") end
end

local function made(text, ...)
  local size = #text
  allocated = allocated + size + STRING_BYTES
  if size >= long_bytes then
    if size > string_bytes_max then stop("size") end
    next_sample = next_sample - 1
    if next_sample == 0 then
      next_sample = sample_step
      local units = weigh_strings(text) -- A tick may come meanwhile, and change `allocated`.
      allocated = allocated + units * UNIT_BYTES
    end
  end
  if allocated > allocated_max then collect() end
  return text, ...
end

local function count_values(...)
  charge(select("#", ...) / 8)
end

local has_plain_keys = core.keys == "plain"

local function weigh(one, other, _, is_stored)
  if is_stored then
    if has_plain_keys then
      local kind = type(other)
      if kind ~= "number" and kind ~= "string" then stop("keys") end
    end
  elseif other == nil then
    if one == true then return count_values end
    if type(one) == "string" then made(one) end
  end
end

local begin, end_run, pass_on = core.begin, core.end_run, host.collect

function core.begin(instructions, seed)
  sethook()
  allocated, allocated_max, instructions_left, replied = 0, ALLOCATED_MIN, instructions, nil
  next_sample, clock_end = sample_step, instructions
  begin(instructions, seed)
  sethook(tick, "", period)
end

function core.end_script()
  replied = 0
end

function core.end_run()
  instructions_left, replied = math.huge, nil
  return end_run()
end

function core.watch(thread)
  charge(period)
  sethook(thread, tick, "", period)
end

function host.collect(...)
  if replied then add_to_reply(select("#", ...) * REPLY_VALUE_BYTES) end
  pass_on(...)
end

local COMMAND_UNITS = 400 -- A command takes about as long as so many instructions.

function core.charge_call()
  clock_end = clock_end + COMMAND_UNITS
end

function core.clock_units()
  return core.advance_clock(clock_end - instructions_left)
end

local function ignore() end

core.charge, core.charge_priced, core.raise_price = charge, charge, charge
core.charge_deleted, core.refund = ignore, ignore
core.made, core.tick, core.weigh, core.inserted = made, tick, weigh, weigh
