"""A used Lua state behaves as a new one, and nothing depends on addresses."""

import pytest

from respraft import compat
from respraft.lua.interpreter import COMMAND_WORK_MAX, Interpreter, Limits
from respraft.resp.errors import ReplyError
from tests.unit.lua.host import FakeHost, run

DEPTH = "local depth = 0 local function f() depth = depth + 1 f() end pcall(f) return depth"
RECURSE = "local function f() return 1 + f() end "
GARBAGE = "local s = ('x'):rep(1000000) for i = 1, 3 do local t = s .. i end"


def _outcome(interpreter: Interpreter, script: str) -> object:
    try:
        return run(interpreter, script)
    except ReplyError as error:
        return error


@pytest.mark.parametrize("collections", [0, 1, 4])
@pytest.mark.parametrize(
    "earlier",
    [
        RECURSE + "f()",
        RECURSE + "pcall(f)",
        RECURSE + "xpcall(f, type)",
        RECURSE + "xpcall(error, f)",
        RECURSE + "pcall(f) pcall(error)",
        RECURSE + "pcall(f) while true do end",
        RECURSE + "load(f)",
        RECURSE + "coroutine.resume(coroutine.create(f))",
        RECURSE + "error(setmetatable({}, {__index = f}))",
        "local function f(n) while n == 0 do end f(n - 1) end xpcall(function() f(16330) end, f)",
        "local function f(n) return n > 0 and 1 + f(n - 1) or 0 end return f(16000)",
    ],
)
def test_the_depth_of_calls_does_not_depend_on_earlier_scripts(earlier: str, collections: int) -> None:
    interpreter = Interpreter()
    _outcome(interpreter, earlier)
    for _ in range(collections):
        run(interpreter, GARBAGE)
    assert run(interpreter, DEPTH) == 16377


def test_the_cost_of_a_script_does_not_depend_on_the_length_of_the_last_one() -> None:
    interpreter = Interpreter()
    left = set()
    for length in range(250):
        run(interpreter, "for i = 1, ARGV[1] do end", arguments=[b"%d" % length])
        run(interpreter, "return 1")
        left.add(interpreter.work_left)
    assert len(left) == 1


def test_the_order_of_the_globals_does_not_depend_on_collections() -> None:
    names = "local names = {} for name in pairs(_G) do names[#names + 1] = name end return names"
    interpreter = Interpreter()
    first = run(interpreter, names)
    for _ in range(40):
        run(interpreter, GARBAGE)
        assert run(interpreter, names) == first


def test_words_of_a_command_that_was_not_sent_do_not_reach_the_next_script() -> None:
    interpreter, host = Interpreter(), FakeHost()
    state = interpreter._plain.state
    state._collect_parts(b"left", b"over")
    assert run(interpreter, "return 1") == 1
    run(interpreter, "redis.pcall(('a'):rep(200):byte(1, -1))", host=host)
    assert host.calls == [[b"97"] * 200]


@pytest.mark.parametrize(
    ("script", "reply"),
    [
        ("return tostring(setmetatable({}, {__metatable = {__tostring = 1}}))", b"table: (nil)"),
        ("return collectgarbage('count\\0')", 64),
        ("local t = setmetatable({{}}, {__mode = 'v'}) collectgarbage('collect\\0') return #t", 1),
    ],
)
def test_addresses_and_the_collector_stay_hidden(script: str, reply: object) -> None:
    assert run(Interpreter(), script) == reply


MIXED = """
local t, marks = {}, {}
for i = 1, 6 do marks[i] = %s t[marks[i]] = true end
for name in ('abcdefghij'):gmatch('.') do t[name] = 1 end
for i = 1, 6 do t[marks[i]] = nil end
"""
KEYS = "local keys = {} for key in pairs(t) do keys[#keys + 1] = tostring(key) end return keys"
FILL = "for name in ('abcdefghij'):gmatch('.') do t[name] = 1 end "


@pytest.mark.parametrize("level", [3, 2])
@pytest.mark.parametrize(
    "script",
    [
        MIXED % "{}" + "return cjson.encode(t)",
        MIXED % "function() end" + "return cmsgpack.pack(t)",
        MIXED % "coroutine.create(function() end)" + KEYS,
        MIXED % "{}" + "return {next(t)}",
        MIXED % "{}" + "return {map = t}",
        MIXED % "{}" + "local all = '' table.foreach(t, function(key) all = all .. key end) return all",
        "local t = {[cjson.null] = 1, [redis] = 1, [type] = 1} "
        + FILL
        + "t[cjson.null], t[redis], t[type] = nil "
        + KEYS,
        "local t = {} for i = 1, 9 do rawset(t, {}, nil) t['k' .. i] = 1 end " + KEYS,
        "local t, m = {}, {} local p = setmetatable({}, {__newindex = t}) "
        "for i = 1, 6 do m[i] = {} p[m[i]] = 1 end " + FILL + "for i = 1, 6 do p[m[i]] = nil end " + KEYS,
        "local t = setmetatable({}, {__newindex = function() end}) "
        "for i = 1, 9 do t[{}] = 1 rawset(t, 'k' .. i, 1) end " + KEYS,
        "local t = cmsgpack.unpack('\\132\\144\\192\\144\\192\\144\\192\\161x\\1') " + FILL + KEYS,
        "local t, all = {}, {} for i = 1, 200 do t[{}] = nil t[i * 7 % 40 + 1] = i % 3 > 0 or nil "
        "all[i] = #t end return all",
    ],
)
def test_a_table_that_had_an_object_as_a_key_is_the_same_in_each_run(script: str, level: int) -> None:
    interpreter = Interpreter()
    interpreter.compat = compat.at_level(level)
    outcomes = [(run(interpreter, script), interpreter.work_left) for _ in range(20)]
    assert not isinstance(outcomes[0][0], ReplyError)
    assert outcomes == outcomes[:1] * 20


@pytest.mark.parametrize("level", [3, 2])
@pytest.mark.parametrize(
    ("script", "reply"),
    [
        ("local k = {} local t = {[k] = 1, [{}] = 2} return {t[k], rawget(t, k), t[{}] or 0}", [1, 1, 0]),
        ("local k, t = {}, {} rawset(t, k, 1) t[k] = t[k] + 1 return t[k]", 2),
        ("local k, t = {}, {} t[k] = 1 t[k] = nil return next(t) == nil", 1),
        ("local k = {} return setmetatable({}, {__index = {[k] = 5}})[k]", 5),
        ("local k = {} k[k] = 7 return setmetatable({}, {__index = function(_, o) return o[o] end})[k]", 7),
        ("local r = {} setmetatable({}, {__newindex = function(_, o, v) o[1] = v end})[r] = 2 return r", [2]),
        ("local k = {} local t = setmetatable({[k] = 1}, {__newindex = error}) t[k] = 2 return t[k]", 2),
        ("local yes, t = true, {} t[yes], t[not yes] = 1, 2 return {t[true], t[false]}", [1, 2]),
        ("return select(2, pcall(function() string[{}] = 1 end)):match('readonly')", b"readonly"),
        (
            "local t = {[{}] = 1} return select(2, pcall(function() t.x[t] = 1 end))",
            b"user_script:1: attempt to index field 'x' (a nil value)",
        ),
        (
            "local t = {[{}] = 1} return select(2, pcall(function() pairs(nil) end))",
            b"user_script:1: bad argument #1 to 'pairs' (table expected, got nil)",
        ),
        ("local t = {} for i = 1, 60000 do local k = {} if not t[k] then t[k] = true end end", None),
    ],
)  # fmt: skip
def test_objects_work_as_keys(script: str, reply: object, level: int) -> None:
    interpreter = Interpreter()
    interpreter.compat = compat.at_level(level)
    assert run(interpreter, script) == reply


def test_a_script_can_go_through_objects_as_keys_unless_a_node_may_have_release_0_2_0() -> None:
    script = """
        local t, sum = {}, 0
        for i = 1, 10 do t[{i}] = i end
        for key, value in pairs(t) do sum = sum + key[1] * value t[key] = nil end
        return {sum, next(t) == nil, next(cmsgpack.unpack(cmsgpack.pack({[{4}] = 5})))}
    """
    interpreter = Interpreter()
    assert run(interpreter, script) == [385, 1, [4], 5]
    interpreter.compat = compat.at_level(2)
    assert "a table with a table as a key has another order on each node" in run(interpreter, script).text


@pytest.mark.parametrize("level", [3, 2])
def test_a_loop_ends_even_if_it_loses_all_ticks(level: int) -> None:
    """Some of these loops have each tick between reading and writing the count."""
    interpreter = Interpreter(Limits(work=10_000))
    interpreter.compat = compat.at_level(level)
    for before in range(34):
        script = (
            "local t, k, x = {}, 'k' " + "x = 1 " * before + "for i = 1, 1e15 do t[k] = 1 " + "x = 1 " * 15
        )
        with pytest.raises(ReplyError, match="too much work"):
            run(interpreter, script + "end")


def test_a_loop_that_loses_all_ticks_costs_work() -> None:
    interpreter = Interpreter()
    for before in range(34):
        script = (
            "local t, k, x = {}, 'k' " + "x = 1 " * before + "for i = 1, 9000 do t[k] = 1 " + "x = 1 " * 15
        )
        run(interpreter, script + "end")
        assert COMMAND_WORK_MAX - interpreter.work_left > 20_000


def test_the_second_function_of_xpcall_ends_if_the_hook_overflows_the_stack() -> None:
    """Lua would run the handler without hooks."""
    interpreter = Interpreter(Limits(work=100_000))
    spin = "local function spin() while true do end end "
    deeper = "local function f(n) if n == 0 then spin() end (''):gsub('', function() f(n - 1) end) end"
    for depth in range(190, 200):
        with pytest.raises(ReplyError, match="too much work"):
            run(interpreter, f"{spin} {deeper} xpcall(function() f({depth}) end, spin)")


def test_the_second_function_of_xpcall_gets_an_overflow() -> None:
    script = RECURSE + "return {select(2, xpcall(f, string.upper)), select(2, xpcall(f, error))}"
    assert run(Interpreter(), script) == [b"USER_SCRIPT:1: STACK OVERFLOW", b"error in error handling"]


def test_a_run_that_begins_again_keeps_its_reason_wherever_the_next_tick_comes() -> None:
    """The handlers that unwind a stopped run take a different number of instructions at each depth."""
    interpreter = Interpreter()
    script = """
        local function down(n)
            if n > 0 then (''):gsub('', function() down(n - 1) end) return end
            %s(function() local t = {[{}] = 1} end, type)
        end
        down(tonumber(ARGV[1]))
        return 1
    """
    for catch in ("xpcall", "pcall"):
        for depth in range(194):
            assert run(interpreter, script % catch, arguments=[b"%d" % depth]) == 1
