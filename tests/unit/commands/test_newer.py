"""What the scripts in `differential/` cannot show of the commands that are newer than Redis 7.0."""

import random
import re

import pytest

from respraft.engine.acl.rules import User, changed
from respraft.engine.catalog.definition import Definition, keys_of
from respraft.engine.catalog.documentation import command_info
from respraft.engine.catalog.key_specs import key_uses
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, RESP2, encode
from respraft.server.commands.table import COMMANDS
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.test_differential import compare
from tools.published import OF_REDIS_8

SYNTAX = "ERR syntax error"
UNKNOWN = "ERR Unknown Redis command called from script"


def filled(level: int = 3) -> Keyspace:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    for line in ("SET k 1", "HSET h f 1", "ZADD z 1 m"):
        keyspace(line)
    return keyspace


def in_script(keyspace: Keyspace, line: str, command: str = "EVAL") -> object:
    return keyspace(f"{command} 'return redis.pcall(unpack(ARGV))' 0 {line}")


def checked(line: str) -> tuple[Definition, list[bytes]]:
    args = line.encode().split()
    definition = COMMANDS.check(args)
    assert isinstance(definition, Definition)
    return definition, args


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("SET k 2 IFEQ 1", SYNTAX),
        ("SET k 2 IFDNE 0000000000000000", SYNTAX),
        ("HSCAN h 0 NOVALUES", SYNTAX),
        ("ZSCAN z 0 NOSCORES", SYNTAX),
        ("BITOP DIFF d k k", SYNTAX),
        ("BITOP ONE d k", SYNTAX),
        ("ZUNIONSTORE d 1 z AGGREGATE COUNT", SYNTAX),
        ("ZRANK z m WITHSCORE", "ERR Wrong number of args calling Redis command from script"),
        ("ZREVRANK z m WITHSCORE", "ERR Wrong number of args calling Redis command from script"),
        ("DELEX k", UNKNOWN),
        ("DELIFEQ k 1", UNKNOWN),
        ("DIGEST k", UNKNOWN),
        ("INCREX k", UNKNOWN),
        ("MSETEX 1 k 2", UNKNOWN),
        ("INFO server", "ERR This Redis command is not allowed from script"),
    ],
)
def test_a_script_gets_the_error_of_release_0_2_0_until_level_3(line: str, error: str) -> None:
    keyspace = filled(level=2)
    assert str(in_script(keyspace, line)) == error
    keyspace.machine.use_level(3)
    assert not isinstance(in_script(keyspace, line), ReplyError)


@pytest.mark.parametrize("line", ["SCRIPT SHOW x", "CLIENT CAPA x", "CLUSTER MYSHARDID"])
def test_a_subcommand_that_no_script_may_call_is_unknown_until_level_3(line: str) -> None:
    keyspace = filled(level=2)
    assert str(in_script(keyspace, line)) == UNKNOWN
    keyspace.machine.use_level(3)
    assert "not allowed" in str(in_script(keyspace, line))


def test_server_exists_from_level_3_but_is_not_among_the_globals() -> None:
    names = "EVAL 'local names = {} for name in pairs(_G) do names[#names + 1] = name end return names' 0"
    load = """FUNCTION LOAD '#!lua name=a\nserver.register_function("f", function() return 1 end)'"""
    keyspace = filled(level=2)
    before = keyspace(names)
    assert "nonexistent global variable 'server'" in keyspace.refusal("EVAL 'return server.LOG_NOTICE' 0")
    assert "nonexistent global variable 'server'" in keyspace.refusal(load)
    keyspace.machine.use_level(3)
    assert keyspace("EVAL 'return server.LOG_NOTICE' 0") == 2
    assert keyspace(load) == b"a"
    assert set(keyspace(names)) == {*before, b"os"}


def test_info_in_a_script_is_the_same_in_reads_and_writes_and_after_a_restart() -> None:
    keyspace = filled()
    text = in_script(keyspace, "INFO server")
    assert isinstance(text, bytes)
    assert text.startswith(b"# Server\r\nredis_version:7.4.7\r\n")
    assert re.search(rb"\r\nrun_id:[0-9a-f]{40}\r\n", text)
    keyspace.restart()
    keyspace.now_ms += 5000
    assert in_script(keyspace, "info", "EVAL_RO") == in_script(filled(), "INFO ALL") == text


def test_a_script_cannot_ask_for_a_section_of_info_that_differs_between_nodes() -> None:
    assert "only INFO server" in str(in_script(filled(), "INFO server memory"))


def test_acl_rules_hold_for_info_in_a_script() -> None:
    keyspace = filled()
    assert keyspace.apply([b"ACL", b"SETUSER", b"u", b"on nopass ~* &* +@all", b"-@dangerous"]) is OK
    reply = keyspace.apply([b"AS", b"u", b"EVAL", b"return redis.pcall('info', 'server')", b"0"])
    assert "no permissions to run the 'info' command" in str(reply)


def test_a_pipeline_of_conditional_sets_does_not_run_as_plain_sets() -> None:
    keyspace = filled()
    replies = keyspace.apply_all([[b"SET", b"k", b"%d" % number, b"IFEQ", b"1"] for number in range(2, 52)])
    assert replies == [OK, *[None] * 49]
    assert keyspace("GET k") == b"2"


def test_an_expired_key_meets_the_conditions_of_a_missing_one() -> None:
    keyspace = filled()
    keyspace("MSETEX 3 a 1 b 1 c 1 PX 5")
    keyspace.now_ms += 5
    lines = ["SET a 2 IFEQ 1", "DELIFEQ b 1", "DELEX b", "DIGEST b", "INCREX c PX 9 ENX", "PTTL c"]
    assert [keyspace(line) for line in lines] == [None, 0, 0, None, [1, 1], 9]


def test_a_refused_change_keeps_the_revision() -> None:
    keyspace = filled()
    revision = keyspace("RAFT.REVISION k")
    for line in ("SET k 2 IFNE 1", "DELEX k IFEQ 2", "INCREX k UBOUND 1 EX 9", "MSETEX 2 new 1 k 2 NX"):
        keyspace(line)
        assert keyspace("RAFT.REVISION k") == revision, line


def test_only_the_keys_of_msetex_count_for_acl_rules_and_tracking() -> None:
    user = changed(User(b"x"), [b"+@string", b"~a", b"~b"], known_only=True)
    assert keys_of(*checked("MSETEX 2 a 1 b 2 NX")) == [b"a", b"b"]
    assert user.denial(*checked("MSETEX 2 a 1 b 2 NX")) is None
    assert user.denial(*checked("MSETEX 3 a a b b c a")) == ("key", b"c", "")


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("BF.ADD k 1", "no probabilistic types"),
        ("TS.ADD k 1 1", "no time series"),
        ("FT.ALTER i q", "only FT.CREATE"),
        ("arget k 1", "no arrays"),
        ("VADD k", "no vector sets"),
        ("JSON k", "with args beginning with"),
        ("VADD.X k", "with args beginning with"),
    ],
)
def test_a_command_of_a_missing_type_is_unknown_and_says_why(line: str, reason: str) -> None:
    error = Keyspace().refusal(line)
    assert error.startswith(f"ERR unknown command '{line.split(maxsplit=1)[0]}'")
    assert reason in error


@pytest.mark.requires_tool("redis-server-8.8")
def test_command_info_and_the_flags_of_keys_are_those_of_redis_8(newer) -> None:
    redis = newer("redis-server-8.8")
    redis.run([b"HELLO", b"2"])
    for name in map(str.encode, OF_REDIS_8):
        assert encode([command_info(COMMANDS.by_name[name])], RESP2) == redis.run([b"COMMAND", b"INFO", name])
    lines = "SET k v IFEQ v,SET k v IFDNE v GET,DELEX k,DELEX k IFNE v,MSETEX 2 a 1 b 2 NX,INCREX k,DIGEST k"
    for line in lines.split(","):
        definition, args = checked(line)
        ours = [[use.key, [flag.encode() for flag in use.flags]] for use in key_uses(definition, args)]
        theirs = redis.run([b"COMMAND", b"GETKEYSANDFLAGS", *args])
        assert re.sub(rb"\$\d+\r\n", b"", encode(ours, RESP2)) == re.sub(rb"\$\d+\r\n|\+", b"", theirs), line


@pytest.mark.requires_tool("redis-server-8.8")
@pytest.mark.parametrize("by", [b"BYINT", b"BYFLOAT"])
def test_random_calls_of_increx_get_the_replies_of_redis_8(newer, by: bytes) -> None:
    rng = random.Random(0)
    numbers = b"0 1 -1 7 -20 9223372036854775807 -9223372036854775808 4611686018427387904".split()
    if by == b"BYFLOAT":
        numbers += b"0.1 -2.5 1e-18 1e30 inf -inf".split()
    lines = []
    for _ in range(400):
        options = [[b"LBOUND", rng.choice(numbers)], [b"UBOUND", rng.choice(numbers)], [b"SATURATE"]]
        options += [[b"PXAT", rng.choice([b"1", b"4102444800123"])], [rng.choice([b"ENX", b"PERSIST"])]]
        chosen = [[by, rng.choice(numbers)], *rng.sample(options, rng.randrange(5))]
        rng.shuffle(chosen)
        lines += [[b"INCREX", b"k", *(word for option in chosen for word in option)], [b"PEXPIRETIME", b"k"]]
    compare(newer("redis-server-8.8"), lines)
