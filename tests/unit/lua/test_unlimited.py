"""Scripts in a worker: garbage is collected, at the same instruction on every node."""

from dataclasses import replace

import pytest

from respraft.lua.interpreter import WORKER_LIMITS, Interpreter
from respraft.resp.errors import ReplyError
from tests.unit.lua.host import FakeHost, run

SMALL = replace(WORKER_LIMITS, first_try_bytes=64 << 20)

NOTICES_COLLECTIONS = """
local weak, keys, found = setmetatable({}, {__mode = 'v'}), {}, {}
local text = ('x'):rep(5000)
for i = 1, 20000 do
    if not weak[1] then found[#found + 1], weak[1] = i, {} end
    keys['k' .. i % 50], keys['k' .. i * 7 % 50] = text .. i % 10, nil
end
for key in pairs(keys) do found[#found + 1] = key end
return found"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "garbage",
    [
        "local s = ('x'):rep(1e5) for i = 1, 2000 do local t = s .. i end",
        "for i = 1, 1.5e6 do local t = {i, i} end",
        "local t = {} for i = 1, 7000 do t[i] = i end for i = 1, 1500 do local u = {unpack(t)} end",
        "coroutine.wrap(function() for i = 1, 1.5e6 do local t = {i, i} end end)()",
    ],
)
def test_a_script_may_make_any_amount_of_garbage(garbage):
    assert run(Interpreter(SMALL), garbage + " return 1") == 1


def test_a_script_may_keep_more_than_the_first_limit():
    script = "local s, t = ('x'):rep(1e5), {} for i = 1, 800 do t[i] = s .. i end return #t"
    assert run(Interpreter(SMALL), script) == 800


def test_collections_do_not_depend_on_the_bytes_in_use():
    used = Interpreter(WORKER_LIMITS)
    assert run(used, "local t = {} for i = 1, 5000 do t[i] = {} end return 1") == 1
    found = run(Interpreter(WORKER_LIMITS), NOTICES_COLLECTIONS)
    assert sum(isinstance(each, int) for each in found) > 3
    assert run(used, NOTICES_COLLECTIONS) == found


class PagingHost(FakeHost):
    """Returns ten new strings for each call. They have a counter between the two arguments."""

    def call(self, args):
        self.calls.append(args)
        return [b"%b%d%b" % (args[1], 10**6 + 10 * len(self.calls) + each, args[2]) for each in range(10)]


@pytest.mark.parametrize(
    "make_ten",
    [
        "for j = 0, 9 do local text = ARGV[1] .. 1e6 + 10 * i + j .. ARGV[2] end",
        "redis.call('PAGE', unpack(ARGV))",
    ],
)
def test_colliding_strings_are_collected_sooner(make_ten):
    script = f"""
    local weak, collections = setmetatable({{{{}}}}, {{__mode = 'v'}}), 0
    for i = 1, 400 do
        {make_ten}
        if not weak[1] then collections, weak[1] = collections + 1, {{}} end
    end
    return collections"""

    def collections(interpreter, before):
        return run(interpreter, script, arguments=[b"x" * before, b"x"], host=PagingHost())

    used = Interpreter(WORKER_LIMITS)
    assert collections(used, 30) == 0  # Lua hashes every second character.
    colliding = collections(used, 300)  # It hashes no digit.
    assert colliding >= 3
    assert collections(used, 300) == collections(Interpreter(WORKER_LIMITS), 300) == colliding


@pytest.mark.parametrize(
    "script",
    [
        "return ('x'):rep(2^30)",
        "pcall(string.rep, 'x', 2^30)",
        "local s, t = ('x'):rep(2^20), {} for i = 1, 999 do t[i] = s end redis.call('SADD', 'k', unpack(t))",
        "local s, t = ('x'):rep(2^23), {} for i = 1, 5000 do t[i] = s end return t",
    ],
)
def test_a_script_cannot_multiply_bytes(script):
    with pytest.raises(ReplyError, match="too much memory for one string"):
        run(Interpreter(SMALL), script)


@pytest.mark.parametrize("form", ["%s", "pcall(function() %s end)"])
def test_a_lack_of_memory_is_no_reply(form):
    with pytest.raises(MemoryError):
        run(
            Interpreter(SMALL),
            form % "local s = ('x'):rep(2^23) s = s .. s .. s .. s .. s .. s .. s .. s .. s",
        )


def test_a_library_has_a_limit_for_instructions():
    interpreter = Interpreter(WORKER_LIMITS)
    interpreter.work_max = 10_000
    with pytest.raises(ReplyError, match="too much work"):
        run(interpreter, "while true do pcall(function() while true do end end) end")
    assert run(interpreter, "return 1") == 1


@pytest.mark.parametrize(
    "script",
    [
        "local function f() return 1 + f() end return f()",
        "local function f() return 1 + f() end return {pcall(f)}",
        "return unpack({}, 1, 8000)",
        "local t = {[{}] = 1, [true] = 2} local n = 0 for _, v in pairs(t) do n = n + v end return n",
    ],
)
def test_the_limits_of_lua_itself_are_those_of_the_event_loop(script):
    assert run(Interpreter(WORKER_LIMITS), script) == run(Interpreter(), script)
