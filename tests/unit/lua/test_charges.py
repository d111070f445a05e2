"""From feature level 3, work in C is charged even if it has no result, and so is a new Lua state."""

import pytest

from respraft import compat
from respraft.lua.interpreter import COMMAND_WORK_MAX, NEW_STATE_UNITS, Interpreter, Limits
from respraft.resp.errors import ReplyError
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.engine.test_multi import Session
from tests.unit.lua.host import run

TEXT = "local s = ('x'):rep(1000000) "
LIST = "local t = %s for i = 1, 3000 do t[i] = %s end "


def _cost(interpreter: Interpreter, script: str) -> int:
    assert not isinstance(run(interpreter, script), ReplyError)
    return COMMAND_WORK_MAX - interpreter.work_left


@pytest.mark.parametrize(
    ("before", "slow"),
    [
        (LIST % ("setmetatable({}, {})", "i"), "table.sort(t)"),
        ("local m = {__lt = rawequal} " + LIST % ("{}", "setmetatable({}, m)"), "table.sort(t)"),
        (TEXT, "pcall(string.format, '%q%y', s, 1)"),
        (TEXT, "xpcall(function() string.format('%q%y', s, 1) end, type)"),
        (TEXT, "coroutine.resume(coroutine.create(string.format), '%q%y', s, 1)"),
        (TEXT, "pcall(table.concat, {s, s, {}})"),
        (TEXT, "pcall(assert, false, s)"),
        (TEXT, "pcall(collectgarbage, s)"),
        (TEXT, "local at = ('a'):find(s)"),
        (TEXT, "loadstring('', s:sub(1, 5000))"),
    ],
)
def test_slow_work_without_a_result_is_charged(before: str, slow: str) -> None:
    interpreter = Interpreter()
    assert _cost(interpreter, before + slow) - _cost(interpreter, before) > 3000


@pytest.mark.parametrize("level", [3, 2])
def test_a_list_with_a_metatable_is_sorted(level: int) -> None:
    interpreter = Interpreter()
    interpreter.compat = compat.at_level(level)
    script = LIST % ("setmetatable({}, {__index = error})", "i * 7 % 3000") + "table.sort(t) return t"
    assert run(interpreter, script) == list(range(3000))


@pytest.mark.parametrize(
    "script", ["pcall(error, 'stack overflow')", "local s = ('x'):rep(110000) local t = {[{}] = 1}"]
)
def test_a_run_that_ends_its_lua_state_pays_for_a_new_one(script: str) -> None:
    interpreter = Interpreter()
    cost = _cost(interpreter, script)
    interpreter.compat = compat.at_level(2)
    assert _cost(interpreter, script) < NEW_STATE_UNITS <= cost


@pytest.mark.parametrize("end", ["", "pcall(error, 'stack overflow')", "local t = {[{}] = 1}"])
def test_a_run_costs_the_same_on_a_node_that_begins_it_again_for_lack_of_memory(end: str) -> None:
    nodes = Interpreter(), Interpreter(Limits(first_try_bytes=1 << 20))
    assert len({_cost(node, TEXT + end) for node in nodes}) == 1


def test_a_long_name_of_a_command_is_charged() -> None:
    session = Session()
    session.machine.use_level(3)
    session.apply(REFUSE_LONG_COMMANDS)
    reply = session.run("EVAL", TEXT + "for i = 1, 100 do pcall(redis.call, s, 'key') end", 0)
    assert isinstance(reply, ReplyError)
    assert "too much work" in reply.text


def test_a_loop_that_dumps_a_long_function_ends() -> None:
    script = "local function f() " + "x = 1 " * 100_000 + "end while true do string.dump(f) end"
    with pytest.raises(ReplyError, match="too much work"):
        run(Interpreter(), script)


@pytest.mark.parametrize("argument", ["function() end", "pcall", "type", "{}", ""])
def test_dump_answers_as_in_release_0_2_0(argument: str) -> None:
    interpreter, script = Interpreter(), f"return string.dump({argument})"
    reply = run(interpreter, script)
    interpreter.compat = compat.at_level(2)
    assert run(interpreter, script) == reply
