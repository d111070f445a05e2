-- Runs the bulk codecs (`libraries/*_bulk.lua`), which take JSON and MessagePack of any size.
--
-- The hook is off while a codec runs. The codec charges by value and by byte instead, and Python weighs its strings
-- in batches. A codec raises no errors for scripts. It fails at anything unusual, and the general code begins again.

local core = ...
local charge, charge_priced, check, draw = core.charge, core.charge_priced, core.check, core.draw
local host, made, raise_price, stop = core.host, core.made, core.raise_price, core.stop
local error, find, pcall, type, unpack = error, string.find, pcall, type, unpack
local sethook, tick, period = debug.sethook, core.tick, core.period
local bulk = { next = core.native.next, deleted_units = core.deleted_units }
core.bulk = bulk

local RUN_UNITS = 150 -- The ticks begin anew behind a codec, and so lose a part of their period.
local GRANT_UNITS = 256 -- A grant is a random number below this. So nobody knows which strings are samples.
local CALL_UNITS = 20 -- For a call of Python.
local LONG_BYTES = 32 -- See `lua/strings.py`.
local FEW_STRINGS = 8 -- So many are not worth a batch.
local PAYMENTS_PER_BATCH = 8 -- Colliding strings must be found early.
local AT_ONCE = core.values_at_once

local grant, noted, payments
local batch, batched = {}, 0 -- The strings that Python has not weighed yet.
local has_written -- Whether Python has a part of the output.

-- Take a result of `Documents` in `lua/documents.py`.
local function receive(value, kind, units, price)
  if kind == "stop" then stop(value) end
  raise_price(CALL_UNITS + units, price)
  return value
end

local function weigh_batch()
  local strings, count = batch, batched
  batch, batched = {}, 0
  receive(host.weigh_batch(unpack(strings, 1, count)))
end

local function add_to_batch(text)
  batched = batched + 1
  batch[batched] = text
  if batched == AT_ONCE then weigh_batch() end
end

-- Have a new string weighed. A codec does this for all long ones.
function bulk.note(text)
  noted = noted + 1
  if noted > FEW_STRINGS then add_to_batch(text) else made(text) end
end

-- A codec subtracts its work from its grant, and calls this when less than nothing is `left`. The samples are strings
-- that it has just made, or anything else. Return the next grant.
function bulk.pay(left, one_sample, other_sample)
  charge_priced(grant - left)
  if type(one_sample) == "string" and #one_sample < LONG_BYTES then add_to_batch(one_sample) end
  if type(other_sample) == "string" and #other_sample < LONG_BYTES then add_to_batch(other_sample) end
  grant, payments = draw() % GRANT_UNITS, payments + 1
  if payments % PAYMENTS_PER_BATCH == 0 and batched > 0 then weigh_batch() end
  return grant
end

-- Prepare for decoding a large text, which may need a Lua state with more memory.
function bulk.expect(size)
  receive(host.expect_document(size))
end

-- Return JSON whose strings are unescaped, or false.
function bulk.unescape(text)
  return (receive(host.unescape(text)))
end

-- Add a part to the output. `kind` and the numbers are as for `Documents.write`.
function bulk.write(kind, part, ...)
  local is_first = not has_written
  has_written = true
  receive(host.write(is_first, false, kind, part, ...))
end

-- Add the last part, and return the whole output. Return false unless it had so many marks.
function bulk.finish(marks, kind, part, ...)
  if kind == "bytes" and not has_written then return part end
  return (receive(host.write(not has_written, marks, kind, part, ...)))
end

-- Call a codec with its first grant and two arguments. It returns what is left of its last grant, and two values.
-- Return true and these values, or false if it has failed.
function bulk.run(codec, one, other)
  charge(RUN_UNITS)
  grant, noted, payments, batched, has_written = draw() % GRANT_UNITS, 0, 0, 0, false
  sethook()
  local ok, left, value, more = pcall(codec, grant, one, other)
  sethook(tick, "", period)
  if not ok then
    check(left)
    if find(left, "stack overflow", -14, true) then error(left, 0) end -- The sandbox must notice it.
    left = 0
  end
  charge_priced(grant - left)
  if batched > 0 then weigh_batch() end
  return ok, value, more
end

table.insert(core.switches, function() core.libraries.use_bulk_codecs(core.has_bulk_codecs) end)

-- <charges_lua_operands>

-- Each nil in a map of MessagePack can make Lua build the table anew (`core.removes`). Charge for as many of them as
-- there are such bytes behind `position`.
local NIL, REBUILT_PER_UNIT = "\192", core.rebuilt_per_unit

function bulk.charge_nils(text, position, entries)
  local nils = 0
  core.charge_bytes(#text - position)
  while nils < entries do
    position = find(text, NIL, position, true)
    if not position then break end
    nils, position = nils + 1, position + 1
  end
  charge(nils * entries / REBUILT_PER_UNIT)
end

-- The prices of the codecs are so low that a document of megabytes fits into a script. A loop over smaller ones would
-- take longer than any other script. So the first units of each document cost more.
local DEAR_UNITS, SURCHARGE = 20000, 2
local charge_plainly, run, dear_left = charge_priced, bulk.run, 0

function charge_priced(units)
  local dear = units < dear_left and units or dear_left
  dear_left = dear_left - dear
  charge_plainly(units + SURCHARGE * dear)
end

function bulk.run(codec, one, other)
  dear_left = DEAR_UNITS
  return run(codec, one, other)
end

-- </charges_lua_operands>
