"""Scripts are those of Redis 7.4 from feature level 3 on, and those of Redis 7.0 below it."""

import shlex
from pathlib import Path
from typing import Final

import pytest

from respraft.lua.interpreter import DEFAULT_LIMITS, WORKER_LIMITS, Interpreter, Limits
from respraft.resp.replies import RESP2, RESP3, encode
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.redis_server import FROZEN, REFERENCE, reference
from tests.unit.lua.host import run

CHANGED, CORRECTED = (
    [[b"EVAL", line, b"0"] for line in block.splitlines()[1:]]
    for block in Path(__file__).with_name("versions.txt").read_bytes().split(b"\n\n")
)

FILL: Final = ("RPUSH list a b c", "ZADD zset 1.5 a", "XADD stream 1-1 f v", "XGROUP CREATE stream g 0")

OTHER_COMMANDS: Final = (
    """EVAL_RO "return redis.pcall('blpop', 'list', 0)" 0""",
    """EVAL_RO "return redis.pcall('script', 'flush')" 0""",
    f"EVALSHA {'a' * 40} x",
    f"EVALSHA_RO {'a' * 40} 1",
    "EVALSHA a x",
    "EVAL_RO '#!lua\nreturn 1' 0",
    "EVAL_RO '#!lua flags=allow-oom\nreturn 1' 0",
    "EVAL_RO '#!lua flags=no-writes\nreturn 1' 0",
    "FUNCTION LOAD '#!lua name=a\nos.clock()'",
    """FUNCTION LOAD '#!lua name=a\nlocal version = redis.REDIS_VERSION:sub(1, 4)
    redis.register_function("f", function() return {version, type(os.clock())} end)'""",
    "FCALL f 0",
)


def words(lines: tuple[str, ...]) -> list[list[bytes]]:
    return [[word.encode() for word in shlex.split(line)] for line in lines]


def compare(program: str, level: int, commands: list[list[bytes]], protocol: int = RESP2) -> None:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    with reference(program) as redis:
        redis.run([b"HELLO", b"%d" % protocol])
        for args in [*words(FILL), *commands]:
            assert encode(keyspace.run(args), protocol) == redis.run(args), args


@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize("protocol", [RESP2, RESP3])
def test_level_3_replies_as_redis_7_4(protocol: int) -> None:
    compare(REFERENCE, 3, [*CHANGED, *CORRECTED, *words(OTHER_COMMANDS)], protocol)


@pytest.mark.requires_tool(FROZEN)
def test_level_2_replies_as_redis_7_0() -> None:
    compare(FROZEN, 2, CHANGED)


def test_a_lua_state_follows_the_level() -> None:
    keyspace = Keyspace()
    for level, version in ((2, b"7.0.15"), (3, b"7.4.7")):
        keyspace.machine.use_level(level)
        assert keyspace("EVAL 'return redis.REDIS_VERSION' 0") == version
        assert keyspace("EVAL 'return ({[{}] = 1}) and redis.REDIS_VERSION' 0") == version


@pytest.mark.parametrize("limits", [DEFAULT_LIMITS, WORKER_LIMITS], ids=["event loop", "worker"])
@pytest.mark.parametrize("body", ["", "redis.call('GET', 'k')", "cjson.decode(text)", "t[1] = 1 t[2] = 2"])
def test_the_clock_rises_with_the_work_and_is_the_same_in_a_used_state(limits: Limits, body: str) -> None:
    script = f"""
    local t, text, start, rounds = {{}}, '[' .. ('1,'):rep(100) .. '1]', os.clock(), 0
    local last = start
    while last - start < 0.001 do
        {body}
        local now = os.clock()
        assert(now >= last)
        last, rounds = now, rounds + 1
    end
    return {{rounds, start * 1e6, last * 1e6}}"""
    used = Interpreter(limits)
    reply = run(used, script)
    assert isinstance(reply, list)
    assert 10 < reply[0] < (1000 if "cjson" in body else 10_000)
    assert run(used, script) == run(Interpreter(limits), script) == reply
