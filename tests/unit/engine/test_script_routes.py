"""A script does the same as a read and in the log, obeys the ACL, and does not depend on other libraries."""

import logging

import pytest

from respraft.commands.functions import _encode, _Stored
from respraft.engine.acl.rules import User
from respraft.engine.outcomes import NeedsLog
from respraft.engine.scripts import scripting
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, FlatMap
from tests.unit.engine.test_multi import NOON, Session

SAMPLE = "if math.random(10) == 10 then redis.call('INCR', 'sampled') end"
LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() %s end)"
DENIED = "ACL failure in script: User tenant has no permissions to run the '%s' command"


@pytest.fixture
def session() -> Session:
    session = Session()
    session.machine.use_level(3)
    return session


def _read(session: Session, *words: str) -> object:
    [reply] = session.machine.read([(0, [word.encode() for word in words])], NOON, NOON)
    return reply


def _send(session: Session, *words: str) -> object:
    """Run a script as the server does: as a read if it has not written lately."""
    if session.machine.may_only_read([word.encode() for word in words]):
        reply = _read(session, *words)
        if not isinstance(reply, NeedsLog):
            return reply
    return session.run(*words)


def _command(session: Session, route: str, body: str) -> tuple[str, ...]:
    if route == "EVAL":
        return "EVAL", body, "0"
    session.run("FUNCTION", "LOAD", LIBRARY % ("lib", "f", body))
    return "FCALL", "f", "0"


@pytest.mark.parametrize("route", ["EVAL", "FCALL"])
@pytest.mark.parametrize(
    "body", [SAMPLE, "if redis.call('SRANDMEMBER', 'ten') == '0' then redis.call('INCR', 'sampled') end"]
)
def test_a_script_that_writes_in_one_of_ten_cases_does_so(session: Session, route: str, body: str) -> None:
    session.run("SADD", "ten", *range(10))
    command = _command(session, route, body)
    for _ in range(2000):
        _send(session, *command)
    assert 165 < int(session.run("GET", "sampled")) < 235


@pytest.mark.parametrize(
    "body",
    [
        "math.random()",
        "pcall(math.random)",
        "coroutine.resume(coroutine.create(function() math.random() end))",
        "local t = {[{}] = 1} math.random()",
        "redis.pcall('time')",
        "redis.pcall('randomkey')",
        "redis.pcall('hrandfield', 'k')",
        "redis.pcall('zrandmember', 'k')",
        "redis.pcall('xread', 'streams', 'k', '+')",
        "pcall(redis.pcall, 'publish', 'channel', 'text')",
    ],
)
def test_a_speculative_script_goes_to_the_log_before_it_could_tell(session: Session, body: str) -> None:
    for _ in range(scripting.READS_MIN):
        session.run("EVAL", body, 0)
    assert _read(session, "EVAL", body, "0") == NeedsLog([b"EVAL", body.encode(), b"0"])


def test_a_script_with_a_seed_of_its_own_needs_no_log_entry(session: Session) -> None:
    body = "math.randomseed(7) return math.random(1000000)"
    logged = session.run("EVAL", body, 0)
    assert _read(session, "EVAL", body, "0") == logged


@pytest.mark.parametrize(("name", "first_line"), [("EVAL_RO", ""), ("EVAL", "#!lua flags=no-writes\n")])
def test_a_script_that_must_read_gets_new_random_numbers(
    session: Session, name: str, first_line: str
) -> None:
    body = first_line + "return math.random(1000000000)"
    session.run("EVAL", body, 0)
    assert len({_read(session, name, body, "0") for _ in range(20)}) == 20


def test_scripts_of_one_entry_or_transaction_get_different_random_numbers(session: Session) -> None:
    sha = session.run("SCRIPT", "LOAD", "return math.random(10)")
    in_transaction = session.transaction(*[f"EVALSHA {sha.decode()} 0"] * 200)
    in_entry = session.machine.apply(CommittedBatch(9, NOON, [[b"EVALSHA", sha, b"0"]] * 200))
    assert set(in_transaction) == set(in_entry) == set(range(1, 11))


def test_entries_of_level_2_keep_their_random_numbers() -> None:
    session = Session()
    session.machine.use_level(2)
    assert [session.run("EVAL", "return math.random(1000000)", 0) for _ in range(2)] == [932837, 865674]


def _as_tenant(session: Session, rules: str, *words: str) -> object:
    assert (
        session.run("ACL", "SETUSER", "tenant", User(b"").text(), "reset", "on", "~*", *rules.split()) == OK
    )
    return session.run("AS", "tenant", *words)


@pytest.mark.parametrize("route", ["EVAL", "FCALL"])
@pytest.mark.parametrize(
    ("rules", "words", "is_allowed"),
    [
        ("+@all -select", "'SeLeCt', 5", False),
        ("+@all -@connection", "'select', 5", False),
        ("+@all -select +select|5", "'select', 5", True),
        ("+@all -select +select|5", "'select', 6", False),
        ("+@all -time", "'time'", False),
        ("+@scripting", "'time'", False),
        ("+@scripting +@fast", "'time'", True),
    ],
)
def test_acl_rules_hold_for_select_and_time(
    session: Session, route: str, rules: str, words: str, is_allowed: bool
) -> None:
    body = f"return {{redis.acl_check_cmd({words}), redis.pcall({words}).err or 'done'}}"
    reply = _as_tenant(session, rules, *_command(session, route, body))
    name = words.split("'")[1].lower()
    assert reply == ([1, b"done"] if is_allowed else [None, f"ERR {DENIED % name}".encode()])


@pytest.mark.parametrize(
    ("words", "reply"),
    [
        ("'select'", None),
        ("'set'", None),
        ("'get'", 1),
        ("'client', 'kill', 'id', 1", None),
        ("'client', 'id'", 1),
        ("'auth', 'x'", 1),
    ],
)
def test_acl_check_cmd_knows_commands_that_a_script_cannot_run(
    session: Session, words: str, reply: object
) -> None:
    rules = "+@all -select -set -client|kill -auth"
    assert _as_tenant(session, rules, "EVAL", f"return redis.acl_check_cmd({words})", "0") == reply


def test_entries_of_level_2_select_without_the_acl() -> None:
    session = Session()
    session.machine.use_level(2)
    assert _as_tenant(session, "+@all -select", "EVAL", "return redis.call('select', 5)", "0") == OK


def test_a_map_in_a_reply_may_have_tables_as_keys(session: Session) -> None:
    assert session.run("EVAL", "return {map = {[{1}] = 2}}", 0) == FlatMap([[1], 2])


def test_a_library_keeps_nothing_between_calls(session: Session) -> None:
    code = """#!lua name=lib
        local calls, seen = 0, {}
        redis.register_function('f', function()
            calls = calls + 1
            seen[{}] = calls
            local depth = cjson.encode_max_depth()
            cjson.encode_max_depth(5)
            return {calls, select(2, next(seen)), depth}
        end)"""
    session.run("FUNCTION", "LOAD", code)
    assert [session.run("FCALL", "f", 0) for _ in range(3)] == [[1, 1, 1000]] * 3


@pytest.mark.parametrize(
    "stored",
    [
        b"\xc1 no record",
        _encode(_Stored(b"#!lua name=bad\nnot Lua", [(b"g", None, [])])),
        _encode(_Stored(b"#!lua name=bad\nlocal x = nil + 1", [(b"g", None, [])])),
    ],
)
@pytest.mark.parametrize("remedy", ["DELETE", "REPLACE"])
def test_a_stored_library_that_cannot_be_loaded_disables_only_itself(
    session: Session, caplog: pytest.LogCaptureFixture, stored: bytes, remedy: str
) -> None:
    session.run("FUNCTION", "LOAD", LIBRARY % ("good", "f", "return 1"))
    session.run("FUNCTION", "LOAD", LIBRARY % ("bad", "g", "return 2"))
    keyspace = session.machine._keyspace
    keyspace.allow_writes(allowed=True)
    keyspace.libraries.put(b"bad", stored, 1)
    keyspace.journal.clear()
    with caplog.at_level(logging.ERROR):
        for _ in range(2):
            assert isinstance(session.run("FCALL", "g", 0), ReplyError)
        assert session.run("FCALL", "f", 0) == 1
        assert session.run("FUNCTION", "LIST")[-1][b"library_name"] == b"good"
    [line] = caplog.messages
    assert "the stored function library 'bad' cannot be loaded" in line
    assert session.machine.unloadable_items() == 1
    if remedy == "DELETE":
        assert session.run("FUNCTION", "DELETE", "bad") == OK
        assert session.run("FCALL", "g", 0) == ReplyError("ERR", "Function not found")
    else:
        assert session.run("FUNCTION", "LOAD", "REPLACE", LIBRARY % ("bad", "g", "return 3")) == b"bad"
        assert session.run("FCALL", "g", 0) == 3
    assert session.machine.unloadable_items() == 0
