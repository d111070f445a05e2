"""From level 3, cjson and cmsgpack take megabytes in a normal script, with the results of Redis."""

import json
from collections.abc import Callable, Iterator
from random import Random
from typing import Any, Final

import msgspec
import pytest

from respraft import compat
from respraft.lua.interpreter import COMMAND_WORK_MAX, DEFAULT_LIMITS, WORKER_LIMITS, Interpreter, Limits
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP2, encode
from tests.unit.commands.redis_server import REFERENCE, RedisServer, reference
from tests.unit.lua import documents
from tests.unit.lua.host import run
from tests.unit.lua.library_lines import quoted
from tests.unit.lua.test_libraries_differential import RUN

ROOMY: Final = Limits(work=10**9)
SEEDS: Final = 60

ROUND_TRIPS: Final[dict[str, tuple[str, Callable[[Any], bytes], Callable[[bytes], Any]]]] = {
    "cjson": (
        "return cjson.encode(cjson.decode(ARGV[1]))",
        lambda value: json.dumps(value).encode(),
        json.loads,
    ),
    "cmsgpack": (
        "return cmsgpack.pack(cmsgpack.unpack(ARGV[1]))",
        msgspec.msgpack.encode,
        msgspec.msgpack.decode,
    ),
}


def at_level(level: int, limits: Limits = ROOMY) -> Interpreter:
    interpreter = Interpreter(limits)
    interpreter.compat = compat.at_level(level)
    return interpreter


def spent(interpreter: Interpreter) -> int:
    return COMMAND_WORK_MAX - interpreter.work_left


@pytest.fixture(scope="module")
def redis() -> Iterator[RedisServer]:
    with reference(REFERENCE) as server:
        yield server


_SETTINGS: Final = [
    *(
        "",
        "",
        "",
        "cjson.decode_invalid_numbers(false)",
        "cjson.decode_max_depth(3) cjson.encode_max_depth(3)",
    ),
    *(
        "cjson.encode_number_precision(3)",
        "cjson.encode_sparse_array(true)",
        "cjson.encode_sparse_array(false, 0)",
    ),
    *("cjson.encode_invalid_numbers(true)", "cjson.encode_invalid_numbers('null')"),
]

CALLS: Final[dict[str, Callable[[Random], str]]] = {
    "decode": lambda random: f"cjson.decode({quoted(documents.json_text(random))})",
    "decode damaged": lambda random: f"cjson.decode({quoted(documents.damaged_json(random))})",
    "encode": lambda random: f"cjson.encode({documents.lua_source(random, documents.plain_value(random))})",
    "unpack": lambda random: f"cmsgpack.unpack({quoted(documents.msgpack_text(random))})",
    "unpack damaged": lambda random: f"cmsgpack.unpack_one({quoted(documents.damaged_msgpack(random))})",
    # The bytes of NaN depend on the processor in Redis.
    "pack": lambda random: (
        f"cmsgpack.pack({documents.lua_source(random, documents.plain_value(random)).replace('0/0', '0')}, 1)"
    ),
}


@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize("call", CALLS)
def test_random_documents_give_the_replies_of_redis_and_of_level_2(redis: RedisServer, call: str) -> None:
    general, bulk = at_level(2), at_level(3)
    for seed in range(SEEDS):
        random = Random(f"{call} {seed}")
        # Errors have no line behind a tail call.
        line = f"{random.choice(_SETTINGS)} return unpack({{{CALLS[call](random)}}})".encode()
        reply = run(bulk, RUN, arguments=[line], seed=seed)
        assert reply == run(general, RUN, arguments=[line]), seed
        assert encode(reply, RESP2) == redis.run([b"EVAL", RUN, b"0", line]), seed


@pytest.mark.parametrize("library", ROUND_TRIPS)
def test_no_well_formed_document_is_left_to_the_general_code(library: str) -> None:
    script, dump, _ = ROUND_TRIPS[library]
    general, bulk = at_level(2), at_level(3)
    for seed in range(3):
        random = Random(seed)
        text = dump([documents.plain_value(random) for _ in range(40)])
        assert run(bulk, script, arguments=[text]) == run(general, script, arguments=[text])
        assert spent(bulk) * 8 < spent(general)


LARGE: Final[dict[str, Callable[[], Any]]] = {
    "small objects": lambda: [
        {"id": n, "name": f"customer {n}", "tags": ["a", "b"], "price": n * 1.25} for n in range(38_000)
    ],
    "JSON in strings": lambda: [
        json.dumps({"to": f"é{n}@example.com", "text": f"{n}\n/" * 30}) for n in range(9000)
    ],
    "a long string": lambda: {"text": 'a line, "quoted"\n' * 200_000},
}


@pytest.mark.slow
@pytest.mark.parametrize("library", ROUND_TRIPS)
@pytest.mark.parametrize("kind", LARGE)
def test_a_normal_script_decodes_and_encodes_megabytes(library: str, kind: str) -> None:
    script, dump, load = ROUND_TRIPS[library]
    value = LARGE[kind]()
    reply = run(Interpreter(), script, arguments=[dump(value)])
    assert isinstance(reply, bytes)
    assert load(reply) == value


@pytest.mark.slow
@pytest.mark.parametrize("library", ROUND_TRIPS)
def test_a_worker_collects_garbage_while_it_decodes_and_encodes(library: str) -> None:
    script, dump, load = ROUND_TRIPS[library]
    value = LARGE["small objects"]()
    reply = run(Interpreter(WORKER_LIMITS), script, arguments=[dump(value)])
    assert isinstance(reply, bytes)
    assert load(reply) == value


def test_level_2_refuses_a_document_that_level_3_takes() -> None:
    text = json.dumps([{"id": n} for n in range(10_000)]).encode()
    script = "return #cjson.decode(ARGV[1])"
    assert run(at_level(3, DEFAULT_LIMITS), script, arguments=[text]) == 10_000
    with pytest.raises(ReplyError, match="too much work"):
        run(at_level(2, DEFAULT_LIMITS), script, arguments=[text])


@pytest.mark.parametrize("library", ROUND_TRIPS)
def test_the_reply_and_the_charge_do_not_depend_on_earlier_runs(library: str) -> None:
    script, dump, _ = ROUND_TRIPS[library]
    used = at_level(3, Limits(first_try_bytes=1 << 20))
    for seed in range(7):
        random, new = Random(seed), at_level(3, DEFAULT_LIMITS)
        text = dump([documents.plain_value(random) for _ in range(2**seed)])
        run(used, "pcall(cjson.encode, {('x'):rep(9999), 1, 2, type}) pcall(cjson.decode, ('[1,'):rep(99))")
        assert run(used, script, arguments=[text]) == run(new, script, arguments=[text])
        assert spent(used) == spent(new)


def test_tables_as_keys_are_packed_and_unpacked_in_a_large_document() -> None:
    script = """local list = {} for n = 1, 100 do list[n] = n end
        list[101] = {[{'key'}] = 'value'}
        local key, value = next(cmsgpack.unpack(cmsgpack.pack(list))[101])
        return {key[1], value, select(2, pcall(cjson.encode, list))}"""
    reply = run(Interpreter(), script)
    assert isinstance(reply, list)
    assert reply[:2] == [b"key", b"value"]
    assert reply[2].endswith(b"Cannot serialise table: table key must be a number or string")


SMALL: Final = Limits(work=200_000, memory_bytes=8 << 20, first_try_bytes=2 << 20)
_LIST: Final = "local list = {} for n = 1, 100 do list[n] = n end "
_SHARED: Final = "local t = {%s} for n = 1, 15 do t = {t, t, t, t} end "
_EMPTIED: Final = "local t = {} for n = 1, 3000 do t[-n] = 1 end for n = 1, 3000 do t[-n] = nil end "


@pytest.mark.parametrize(
    ("script", "limit"),
    [
        (_LIST + "cjson.encode(list) while true do end", "work"),
        (_LIST + "list[101] = type pcall(cjson.encode, list) while true do end", "work"),
        (_LIST + "coroutine.wrap(function() cmsgpack.pack(list) while true do end end)()", "work"),
        (_LIST + "while true do pcall(cmsgpack.pack, list) end", "work"),
        ("pcall(cjson.decode, ('[1,'):rep(50)) while true do end", "work"),
        (_SHARED % "" + "pcall(cjson.encode, t)", "work"),
        (_SHARED % "" + "pcall(cmsgpack.pack, t)", "work"),
        (_SHARED % "('x'):rep(1e5)" + "pcall(cjson.encode, t)", "memory"),
        (_SHARED % "('x'):rep(2000)" + "pcall(cmsgpack.pack, t[1])", "memory"),
        ("pcall(cjson.encode, ('\\1'):rep(1.3e6))", "memory"),
        ("pcall(cmsgpack.unpack, '\\221\\0\\1\\255\\0' .. ('\\144'):rep(2 ^ 17))", "memory|work"),
        (_EMPTIED + "local u = {t} for n = 1, 15 do u = {u, u} end cjson.encode(u)", "work"),
    ],
)
def test_the_limits_hold_in_and_behind_a_codec(script: str, limit: str) -> None:
    interpreter = Interpreter(SMALL)
    with pytest.raises(ReplyError, match=f"too much ({limit})"):
        run(interpreter, script)
    assert run(interpreter, _LIST + "return #cjson.encode(list)") == 293


def test_a_stack_overflow_in_a_codec_is_noticed() -> None:
    """The Lua state allows deeper calls after an overflow, so it must not be used again."""
    script = """local text, depth = ('['):rep(900) .. (']'):rep(900), 0
        local function down(n) if n > 0 then down(n - 1) else cjson.decode(text) end end
        local function count() depth = depth + 1 count() end
        if ARGV[1] then return select(2, pcall(down, ARGV[1] - 100)) end
        pcall(count)
        return depth"""
    interpreter = at_level(3)
    depth = run(interpreter, script)
    assert isinstance(depth, int)
    reply = run(interpreter, script, arguments=[b"%d" % depth])
    assert isinstance(reply, bytes)
    assert reply.endswith(b"stack overflow")
    assert run(interpreter, script) == depth


def test_long_strings_that_collide_in_lua_are_charged() -> None:
    texts = [f"{n:05}" + "x" * 200 for n in range(4000)]
    for script, dump, _ in ROUND_TRIPS.values():
        with pytest.raises(ReplyError, match="too much work"):
            run(Interpreter(SMALL), script, arguments=[dump(texts)])
