"""Scripts get keys and arguments, call commands, and return replies, as in Redis 7.0."""

from typing import Any

import pytest

from respraft import compat
from respraft.lua.interpreter import Interpreter
from respraft.lua.strings import hash_short
from respraft.resp.errors import ReplyError
from respraft.resp.replies import (
    NULL_ARRAY,
    OK,
    BigNumber,
    Decimal,
    Pairs,
    Reply,
    SetReply,
    SimpleString,
    Verbatim,
)
from tests.unit.lua.host import FakeHost, run

INTERPRETER = Interpreter()  # Making one costs more than most scripts. Nothing is left of a run.


@pytest.mark.parametrize(
    ("script", "reply"),
    [
        ("return 1", 1),
        ("return 3.99", 3),
        ("return -3.99", -3),
        ("return 1e300", -(1 << 63)),
        ("return 'text'", b"text"),
        ("return true", 1),
        ("return false", None),
        ("return nil", None),
        ("return", None),
        ("return function() end", None),
        ("return {1, 2, nil, 4}", [1, 2]),
        ("return {1, {'a', {}}, false, true, 2.5}", [1, [b"a", []], None, 1, 2]),
        ("return {ok = 'fine'}", SimpleString("fine")),
        ("return {err = 'CODE text'}", ReplyError("CODE", "text")),
        ("return {err = 'CODE two\\r\\nlines'}", ReplyError("CODE", "two  lines")),
        ("return {{ok = 'a'}, {err = 'B c'}}", [SimpleString("a"), ReplyError("B", "c")]),
        ("return {double = 1.5}", 1.5),
        ("return {big_number = '12345678901234567890'}", BigNumber(b"12345678901234567890")),
        ("return {map = {a = 1}}", {b"a": 1}),
        ("return {set = {a = true}}", SetReply([b"a"])),
        ("return {verbatim_string = {format = 'txt', string = 'abc'}}", Verbatim("txt", b"abc")),
        ("redis.setresp(3) return true", True),
        ("redis.setresp(3) return {false}", [False]),
    ],
)
def test_results_become_replies(script: str, reply: Reply) -> None:

    result = run(INTERPRETER, script)
    assert result == reply
    assert type(result) is type(reply)


def test_a_big_number_is_a_decimal_among_nodes_with_release_0_1_0() -> None:
    interpreter = Interpreter()
    interpreter.compat = compat.at_level(1)
    assert run(interpreter, "return {{big_number = '12'}}") == [Decimal(b"12")]


@pytest.mark.parametrize(
    ("reply", "resp2", "resp3"),
    [
        (b"text", b"string text", b"string text"),
        (7, b"number 7", b"number 7"),
        (None, b"boolean false", b"nil nil"),
        (NULL_ARRAY, b"boolean false", b"nil nil"),
        (True, b"number 1", b"boolean true"),
        (OK, b"table {ok=OK}", b"table {ok=OK}"),
        (1.5, b"string 1.5", b"table {double=1.5}"),
        ([b"a", 1, None], b"table {1=a,2=1,3=false}", b"table {1=a,2=1}"),
        ([b"a", [b"b"]], b"table {1=a,2={1=b}}", b"table {1=a,2={1=b}}"),
        ({b"a": 1}, b"table {1=a,2=1}", b"table {map={a=1}}"),
        (SetReply([b"a"]), b"table {1=a}", b"table {set={a=true}}"),
        (Pairs([(b"a", 1.5)]), b"table {1=a,2=1.5}", b"table {1={1=a,2={double=1.5}}}"),
    ],
)
def test_replies_become_values(reply: Any, resp2: bytes, resp3: bytes) -> None:
    show = """
        local function show(value)
            if type(value) ~= 'table' then return tostring(value) end
            local parts = {}
            for name, inner in pairs(value) do parts[#parts + 1] = name .. '=' .. show(inner) end
            table.sort(parts)
            return '{' .. table.concat(parts, ',') .. '}'
        end
        redis.setresp(%d)
        local value = redis.call('COMMAND')
        return type(value) .. ' ' .. show(value)
    """
    host = FakeHost(COMMAND=reply)
    assert run(INTERPRETER, show % 2, host=host) == resp2
    assert run(INTERPRETER, show % 3, host=host) == resp3


def test_keys_and_arguments_are_in_tables() -> None:
    reply = run(INTERPRETER, "return {KEYS, ARGV}", keys=[b"a", b"b"], arguments=[b"1", b"2", b"3"])
    assert reply == [[b"a", b"b"], [b"1", b"2", b"3"]]


def test_many_keys_and_a_long_reply_are_complete() -> None:
    keys = [b"%d" % number for number in range(20_000)]
    assert run(INTERPRETER, "return KEYS", keys=keys, arguments=[b"x"]) == keys


def test_numbers_become_words_with_all_digits() -> None:
    host = FakeHost(ECHO=OK)
    run(INTERPRETER, "redis.call('ECHO', 3, 0.1, 2^60, 1e300)", host=host)
    assert host.calls == [[b"ECHO", b"3", b"0.1", b"1152921504606846976", b"1e+300"]]


def test_an_error_of_a_command_ends_the_script_and_shows_its_line() -> None:
    reply = run(INTERPRETER, "local a\nredis.call('NOSUCH')\nreturn 1")
    place = "script: fbe371c3b96423fadb120d8c1a5551d89fdc328c, on @user_script:2."
    assert reply == ReplyError("ERR", f"Unknown Redis command called from script {place}")


def test_pcall_returns_errors_of_commands() -> None:
    assert run(INTERPRETER, "return redis.pcall('NOSUCH').err:sub(1, 11)") == b"ERR Unknown"


def test_an_exception_of_the_host_ends_the_script_and_cannot_be_caught() -> None:
    class Write(Exception):
        pass

    host = FakeHost(WRITE=Write())
    with pytest.raises(Write):
        run(INTERPRETER, "pcall(redis.call, 'WRITE') pcall(redis.call, 'WRITE') return 1", host=host)
    assert len(host.calls) == 1
    assert run(INTERPRETER, "return 1") == 1


def test_redis_log_writes_the_words_in_one_line() -> None:
    host = FakeHost()
    run(INTERPRETER, "redis.log(redis.LOG_WARNING, 'a', 2, true, 'b')", host=host)
    assert host.logged == [(3, b"a 2 b")]


def test_acl_check_cmd_asks_the_host() -> None:
    script = "return {redis.acl_check_cmd('GET', 'a'), redis.acl_check_cmd('SET', 'a', 1)}"
    assert run(INTERPRETER, script) == [1, None]
    assert isinstance(run(INTERPRETER, "return redis.acl_check_cmd('NOSUCH')"), ReplyError)


def test_strings_that_collide_in_the_hash_table_of_lua_stop_the_script() -> None:
    """20,000 of them take a second, and 100,000 take half a minute."""
    colliding = _colliding(2000)
    host = FakeHost(MEMBERS=colliding)
    cut = "for i = 1, 2000 do local s = ARGV[1]:sub(i * 8 - 7, i * 8) end return 'all'"
    for script, arguments in (
        ("return #ARGV", colliding),
        ("return #redis.call('MEMBERS')", []),
        (cut, [b"".join(colliding)]),
    ):
        with pytest.raises(ReplyError, match="too much work"):
            run(INTERPRETER, script, arguments=arguments, host=host)
    assert run(INTERPRETER, cut, arguments=[b"x%07d" * 2000 % tuple(range(2000))]) == b"all"


def test_colliding_strings_in_a_document_stop_the_script() -> None:
    colliding = [text for text in _colliding(8000) if text[0] not in b'\0"\\']
    packed = b"\xdc" + len(colliding).to_bytes(2) + b"".join(b"\xa8" + text for text in colliding)
    for function, text in (("cmsgpack.unpack", packed), ("cjson.decode", b'["%b"]' % b'","'.join(colliding))):
        with pytest.raises(ReplyError, match="too much work"):
            run(INTERPRETER, f"{function}(ARGV[1])", arguments=[text])


def test_many_equal_strings_do_not_collide() -> None:
    assert run(INTERPRETER, "return #ARGV", arguments=[b"pending"] * 5000) == 5000
    assert run(INTERPRETER, "for i = 1, 20000 do local s = 'pend' .. 'ing' end return 1") == 1


def _colliding(count: int) -> list[bytes]:
    """Return strings whose hashes have the same last 12 bits. Their first character decides about these."""
    found: list[bytes] = []
    number = 0
    while len(found) < count:
        number += 1
        tail = b"%07d" % number
        state = 1 + len(tail)
        for character in reversed(tail):
            state ^= (state << 5) + (state >> 2) + character & 0xFFFFFFFF
        first = (state ^ 5) - (state << 5) - (state >> 2) & 0xFFF
        if first < 256:
            found.append(bytes([first]) + tail)
    assert {hash_short(text) & 0xFFF for text in found} == {5}
    return found
