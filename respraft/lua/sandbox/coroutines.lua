-- Coroutines. Their instructions count, and they do not catch the limits.

local core = ...
local check, error, native, select, type = core.check, error, core.native, select, type
local charge_resume, create, resume = core.charge_resume, coroutine.create, coroutine.resume
local coroutines = { running = coroutine.running, status = coroutine.status, yield = coroutine.yield }
core.coroutines = coroutines

function coroutines.create(...)
  if type((...)) ~= "function" then return native.create(...) end
  local thread = create(...)
  core.watch(thread)
  return thread
end

local function finish(thread, ok, ...)
  if ok then return true, ... end
  local message = ...
  check(message)
  return false, core.locate_in(thread, message)
end

function coroutines.resume(...)
  if type((...)) ~= "thread" then return native.resume(...) end
  charge_resume(select("#", ...))
  return finish(..., resume(...))
end

local function unwrap(ok, ...)
  if ok then return ... end
  local message = ...
  if type(message) == "string" then core.fail(message) end
  error(message, 0)
end

function coroutines.wrap(...)
  if type((...)) ~= "function" then return native.wrap(...) end
  local thread = coroutines.create(...)
  return function(...)
    return unwrap(coroutines.resume(thread, ...))
  end
end
