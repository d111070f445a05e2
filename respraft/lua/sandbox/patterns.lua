-- Find, match, gmatch and gsub. The C functions of Lua do the work if they are sure to be quick
-- (`lua/patterns.py`). Otherwise the matcher here does it, which the limit of instructions can stop.

local core = ...
local charge, charge_bytes, made, native = core.charge, core.charge_bytes, core.made, core.native
local select, strings = select, core.strings
local max, min, tonumber, tostring, type, unpack = math.max, math.min, tonumber, tostring, type, unpack
local byte, concat, find, sub = native.byte, native.concat, native.find, native.sub

local STEPS_PER_UNIT = 40
local CHEAP = 64 -- Units. The matcher here needs about as many for the shortest text.
local PAID_LATER_MAX = 20000 -- Units.
local CAPTURES_MAX = 32
local SPECIAL = "[%^%$%*%+%?%.%(%[%%%-]"

-- The items of a pattern. Each one has a function that matches it, and the rest of the pattern behind it.

local text, program, captures, count -- What is matched now.

local function match(at, place)
  local item = program[place]
  if not item then return at end
  if item.cost > 0 then charge(item.cost) end
  return item.match(at, place, item)
end

local function match_one(at, place, item)
  if find(text, item.one, at) then return match(at + 1, place + 1) end
end

local function match_end(at)
  if at == #text + 1 then return at end
end

local function match_optional(at, place, item)
  return find(text, item.one, at) and match(at + 1, place + 1) or match(at, place + 1)
end

local function match_longest(at, place, item)
  local _, last = find(text, item.run, at)
  charge((last - at) * (1 / STEPS_PER_UNIT + item.cost))
  for behind = last + 1, at + item.least, -1 do
    local found = match(behind, place + 1)
    if found then return found end
  end
end

local function match_shortest(at, place, item)
  while true do
    local found = match(at, place + 1)
    if found then return found end
    if not find(text, item.one, at) then return nil end
    at = at + 1
  end
end

local function match_whole(at, place, item)
  local _, last = find(text, item.one, at)
  if item.long then charge_bytes((last or #text) - at) end
  if last then return match(last + 1, place + 1) end
end

local function match_open(at, place, item)
  count = count + 1
  if count > CAPTURES_MAX then core.fail("too many captures") end
  captures[count] = { start = at, stop = item.stop }
  local found = match(at, place + 1)
  if not found then count = count - 1 end
  return found
end

local function match_close(at, place)
  local level = count
  while level > 0 and captures[level].stop do level = level - 1 end
  if level == 0 then core.fail("invalid pattern capture") end
  local capture = captures[level]
  capture.stop = at - 1
  local found = match(at, place + 1)
  if not found then capture.stop = nil end
  return found
end

local function match_again(at, place, item)
  local capture = captures[item.index]
  if item.index > count or not capture or not capture.stop then core.fail("invalid capture index") end
  local length = capture.stop - capture.start + 1
  charge_bytes(length)
  if sub(text, at, at + length - 1) ~= sub(text, capture.start, capture.stop) then return nil end
  return match(at + length, place + 1)
end

local REPEATS = {
  ["?"] = function(one) return { match = match_optional, one = one } end,
  ["*"] = function(one) return { match = match_longest, run = one .. "*", least = 0 } end,
  ["+"] = function(one) return { match = match_longest, run = one .. "*", least = 1 } end,
  ["-"] = function(one) return { match = match_shortest, one = one } end,
}

local function item_end(pattern, at)
  local sign = sub(pattern, at, at)
  if sign == "%" then
    if at == #pattern then core.fail("malformed pattern (ends with '%')") end
    return at + 1
  end
  if sign ~= "[" then return at end
  if sub(pattern, at + 1, at + 1) == "^" then at = at + 1 end
  repeat
    at = at + 1
    if at > #pattern then core.fail("malformed pattern (missing ']')") end
    if sub(pattern, at, at) == "%" then at = at + 1 end
  until sub(pattern, at + 1, at + 1) == "]"
  return at + 1
end

-- Return an item, and the position behind it.
local function parse_item(pattern, at)
  local sign, follower = sub(pattern, at, at), sub(pattern, at + 1, at + 1)
  if sign == "(" then
    if follower == ")" then return { match = match_open, stop = 0 }, at + 2 end
    return { match = match_open }, at + 1
  end
  if sign == ")" then return { match = match_close }, at + 1 end
  if sign == "$" and at == #pattern then return { match = match_end }, at + 1 end
  if sign == "%" and follower == "b" then
    if #pattern < at + 3 then core.fail("unbalanced pattern") end
    return { match = match_whole, one = "^" .. sub(pattern, at, at + 3), long = true }, at + 4
  end
  if sign == "%" and follower == "f" then
    if sub(pattern, at + 2, at + 2) ~= "[" then core.fail("missing '[' after '%f' in pattern") end
    local last = item_end(pattern, at + 2)
    return { match = match_whole, one = "^" .. sub(pattern, at, last) }, last + 1
  end
  if sign == "%" and find(follower, "^%d") then
    return { match = match_again, index = byte(follower) - 48 }, at + 2
  end
  local last = item_end(pattern, at)
  local one = sub(pattern, at, last)
  if last == at and find(one, "^%p") and one ~= "." then one = "%" .. one end
  local repetition = REPEATS[sub(pattern, last + 1, last + 1)]
  if repetition then return repetition("^" .. one), last + 2 end
  return { match = match_one, one = "^" .. one }, last + 1
end

-- A long set is searched at each step.
local SHORT_ITEM, CHARACTERS_PER_UNIT = 40, 100

local function parse(pattern)
  local zero = find(pattern, "%z")
  if zero then pattern = sub(pattern, 1, zero - 1) end
  local anchored = sub(pattern, 1, 1) == "^"
  local at = anchored and 2 or 1
  local items = {}
  while at <= #pattern do
    local item, behind = parse_item(pattern, at)
    item.cost = behind - at > SHORT_ITEM and (behind - at) / CHARACTERS_PER_UNIT or 0
    items[#items + 1], at = item, behind
  end
  return { items = items, anchored = anchored }
end

-- Match at one position. Return the position behind the match.
local function match_at(subject, parsed, at)
  text, program, captures, count = subject, parsed.items, {}, 0
  return match(at, 1)
end

-- Return start and end of the first match from `at` on.
local function search(subject, parsed, at)
  repeat
    local behind = match_at(subject, parsed, at)
    if behind then return at, behind - 1 end
    at = at + 1
  until parsed.anchored or at > #subject + 1
end

local function capture_value(index, start, last)
  if index > count then
    if index > 1 then core.fail("invalid capture index") end
    return sub(text, start, last)
  end
  local capture = captures[index]
  if not capture.stop then core.fail("unfinished capture") end
  if capture.stop == 0 then return capture.start end
  return sub(text, capture.start, capture.stop)
end

-- Return the captures of the last match, or the whole match if `whole` is true and there are none.
local function capture_values(start, last, whole)
  if count == 0 then
    if whole then return sub(text, start, last) end
    return
  end
  if count == 1 then return capture_value(1, start, last) end
  local values = {}
  for index = 1, count do values[index] = capture_value(index, start, last) end
  return unpack(values, 1, count)
end

-- The functions that scripts call.

local function is_text(value)
  return type(value) == "string" or type(value) == "number"
end

-- Python looks at each character of a pattern.
local UNITS_PER_CHARACTER = 5

local function bound(pattern)
  charge(#pattern * UNITS_PER_CHARACTER)
  return core.host.bound_pattern(pattern)
end

-- Charge for a call of a C function that works on `length` characters. Return false if it may take too long.
local function is_quick(pattern, length)
  local exponent, factor = bound(pattern)
  if factor == 0 then return false end
  local units = factor * max(length, 1) ^ exponent / STEPS_PER_UNIT
  if exponent > 1 and units > CHEAP then return false end
  charge(units)
  return true
end

local function start_of(subject, init)
  if init < 0 then return max(#subject + init + 1, 1) end
  return min(max(init, 1), #subject + 1)
end

-- Whether a search for a pattern may be paid for afterwards.
local function is_short(factor, length)
  return factor > 0 and factor * length < PAID_LATER_MAX * STEPS_PER_UNIT
end

-- Decide how to search. Return a mode, the text and the pattern as strings, the first position, and a factor.
local NATIVE, SCAN, STEPS = 1, 2, 3

local function plan(finds, subject, pattern, init, plain)
  init = init == nil and 1 or tonumber(init)
  if not is_text(subject) or not is_text(pattern) or not init then return NATIVE end
  subject, pattern = tostring(subject), tostring(pattern)
  local start = start_of(subject, init - init % 1)
  if finds then
    local length = #subject - start + 1
    if plain or not find(pattern, SPECIAL) then
      local factor = 2 + #pattern / 100
      if not is_short(factor, length) then charge(factor * length / STEPS_PER_UNIT) end
      return SCAN, subject, pattern, start, factor
    end
    local exponent, factor = bound(pattern)
    if exponent == 1 and is_short(factor, length) and byte(pattern) ~= 94 then
      return SCAN, subject, pattern, start, factor
    end
  end
  if is_quick(pattern, #subject - start + 1) then return NATIVE end
  return STEPS, subject, pattern, start
end

local uncharged_plan = plan

-- `find` goes through the whole pattern, however short the text is.
local function charge_and_plan(finds, subject, pattern, init, plain)
  if finds and not plain and type(pattern) == "string" and #pattern > STEPS_PER_UNIT then
    charge(#pattern / STEPS_PER_UNIT)
  end
  return uncharged_plan(finds, subject, pattern, init, plain)
end

table.insert(core.switches, function()
  plan = core.charges_overhead and charge_and_plan or uncharged_plan
end)

-- Charge for captures as for other strings that are made, and return them.
local function captured(first, ...)
  if type(first) == "string" then made(first) end
  if select("#", ...) == 0 then return first end
  return first, captured(...)
end

-- A search that stops early pays for the part that it has seen.
local function pay(subject, start, factor, first, ...)
  charge(((first or #subject) - start) * factor / STEPS_PER_UNIT)
  return first, captured(...)
end

function strings.find(...)
  local mode, subject, pattern, start, factor = plan(true, ...)
  if mode == NATIVE then return captured(native.find(...)) end
  if mode == SCAN then return pay(subject, start, factor, native.find(...)) end
  local first, last = search(subject, parse(pattern), start)
  if not first then return nil end
  return first, last, capture_values(first, last)
end

function strings.match(...)
  local mode, subject, pattern, start = plan(false, ...)
  if mode == NATIVE then return captured(native.match(...)) end
  local first, last = search(subject, parse(pattern), start)
  if not first then return nil end
  return capture_values(first, last, true)
end

-- Return an iterator that does not search again when it has reached the end.
local function search_once(search_next)
  local function check(first, ...)
    if first == nil then search_next = nil end
    return captured(first, ...)
  end
  return function()
    if search_next then return check(search_next()) end
  end
end

function strings.gmatch(...)
  local subject, pattern = ...
  if not is_text(subject) or not is_text(pattern) then return native.gmatch(...) end
  subject, pattern = tostring(subject), tostring(pattern)
  if is_quick(pattern, #subject) then return search_once(native.gmatch(subject, pattern)) end
  local parsed, at = parse(pattern), 1
  if parsed.anchored then parsed = parse("%" .. pattern) end -- Here `^` is a character.
  return function()
    local first, last = search(subject, parsed, at)
    if not first then
      at = #subject + 2
      return nil
    end
    at = last < first and first + 1 or last + 1
    return capture_values(first, last, true)
  end
end
strings.gfind = strings.gmatch

-- Return what replaces a match. Each kind of replacement has its function.
local REPLACE = {}

function REPLACE.string(replacement, first, last)
  return (native.gsub(replacement, "%%(.?)", function(sign)
    if not find(sign, "%d") then return sign end
    if sign == "0" then return sub(text, first, last) end
    return tostring(capture_value(byte(sign) - 48, first, last))
  end))
end
REPLACE.number = REPLACE.string

REPLACE["function"] = function(replacement, first, last)
  return replacement(capture_values(first, last, true))
end

function REPLACE.table(replacement, first, last)
  return replacement[capture_value(1, first, last)]
end

local function replace(replacement, first, last)
  local kept = sub(text, first, last)
  local value = REPLACE[type(replacement)](replacement, first, last)
  if not value then return kept end
  if not is_text(value) then core.fail("invalid replacement value (a " .. type(value) .. ")") end
  return value
end

local function substitute(subject, pattern, replacement, most)
  local parsed = parse(pattern)
  local pieces, at, done = {}, 1, 0
  while done < most do
    local behind = match_at(subject, parsed, at)
    if behind then
      done = done + 1
      pieces[#pieces + 1] = replace(replacement, at, behind - 1)
    end
    if behind and behind > at then
      at = behind
    elseif at <= #subject then
      pieces[#pieces + 1] = sub(subject, at, at)
      at = at + 1
    else
      break
    end
    if parsed.anchored then break end
  end
  pieces[#pieces + 1] = sub(subject, at)
  return made(concat(pieces)), done
end

-- Return a replacement that counts its work, and can be stopped.
local function counted(replacement)
  if type(replacement) == "table" then
    return function(key) return replacement[key] end
  elseif type(replacement) == "function" then
    return function(...) return replacement(captured(...)) end
  end
  return replacement
end

-- Captures of positions become numbers, which take longer than other characters.
local DIGITS_PER_UNIT = 8

function strings.gsub(...)
  local subject, pattern, replacement, most = ...
  most = most == nil and #tostring(subject) + 1 or tonumber(most)
  if is_text(subject) and is_text(pattern) and REPLACE[type(replacement)] and most then
    subject, pattern = tostring(subject), tostring(pattern)
    if not is_quick(pattern, #subject) then return substitute(subject, pattern, replacement, most) end
    local text, done = native.gsub(subject, pattern, counted(replacement), most)
    core.charge_characters(#text)
    if find(pattern, "()", 1, true) then charge(#text / DIGITS_PER_UNIT) end
    return made(text), done
  end
  return native.gsub(...)
end

-- <charges_lua_operands>

-- C cuts off the fraction of a position, and may take one that is no 64-bit integer for the beginning.
local POSITION_END, modf = 2 ^ 63, math.modf

function charge_and_plan(finds, subject, pattern, init, plain)
  if finds and not plain and type(pattern) == "string" and #pattern > STEPS_PER_UNIT then
    charge(#pattern / STEPS_PER_UNIT)
  end
  local position = init and tonumber(init)
  if position then init = position < POSITION_END and position > -POSITION_END and modf(position) or 1 end
  return uncharged_plan(finds, subject, pattern, init, plain)
end

-- `gmatch` takes `^` for a character, and searches on behind it.
local gmatch = strings.gmatch

function strings.gmatch(...)
  local subject, pattern = ...
  if not is_text(subject) or not is_text(pattern) then return native.gmatch(...) end
  return gmatch(subject, byte(pattern) == 94 and made("%" .. pattern) or pattern)
end
strings.gfind = strings.gmatch

-- Long captures and replacements are copied.
local LONG_BYTES = 32
local uncharged_values, uncharged_replace = capture_values, replace

function capture_values(start, last, whole)
  if last - start + 1 < LONG_BYTES or count == 0 and not whole then return uncharged_values(start, last, whole) end
  return captured(uncharged_values(start, last, whole))
end

function REPLACE.table(replacement, first, last)
  return replacement[(capture_values(first, last, true))]
end

local function copied(value)
  if type(value) == "string" and #value >= LONG_BYTES then core.charge_characters(#value) end
  return value
end

function replace(replacement, first, last)
  if type(replacement) == "string" then charge(#replacement / DIGITS_PER_UNIT) end
  return copied(uncharged_replace(replacement, first, last))
end

function counted(replacement)
  if type(replacement) == "table" then
    return function(key)
      if type(key) == "string" and #key >= LONG_BYTES then made(key) end
      return copied(replacement[key])
    end
  elseif type(replacement) == "function" then
    return function(...) return copied((replacement(captured(...)))) end
  end
  return replacement
end

-- C goes through the whole replacement for each match, even if it adds nothing to the result.
function strings.gsub(...)
  local subject, pattern, replacement, most = ...
  most = most == nil and #tostring(subject) + 1 or tonumber(most)
  if is_text(subject) and is_text(pattern) and REPLACE[type(replacement)] and most then
    subject, pattern = tostring(subject), tostring(pattern)
    if not is_quick(pattern, #subject) then return substitute(subject, pattern, replacement, most) end
    if type(replacement) == "string" and #replacement >= LONG_BYTES then
      local _, matches = native.gsub(subject, pattern, "", most)
      charge(matches * #replacement / STEPS_PER_UNIT)
    end
    local text, done = native.gsub(subject, pattern, counted(replacement), most)
    core.charge_characters(#text)
    if find(pattern, "()", 1, true) then charge(#text / DIGITS_PER_UNIT) end
    return made(text), done
  end
  return native.gsub(...)
end

-- </charges_lua_operands>
