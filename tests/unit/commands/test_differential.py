"""The same commands on a real Redis 7.4 and on our state machine give the same replies and keyspace
notifications. At feature level 2, they give those of Redis 7.0.

Two kinds of proof: scripts (`differential/`) that go through each command's options and errors by hand,
and sequences that hypothesis makes up, always the same ones.

What Redis 7.0 lacks is compared with a server that has it. Those scripts are in a directory that has the
name of the server's program, such as `differential/redis-server-8.8/`.

With --proxy, a real cluster takes the place of the state machine: see `tests/compat/proxied/`.

What depends on the clock is compared within CLOCK_TOLERANCE_MS, what comes in no order as a sorted list.
"""

import re
import shlex
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import hiredis
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from respraft.commands.registry import KEYSPACE_COMMANDS
from respraft.compat import FEATURE_LEVEL
from respraft.engine.catalog.definition import Definition, Kind
from respraft.engine.catalog.table import CommandTable
from respraft.engine.effects import DATABASE_CHANGED
from respraft.keyspace.settings import DEFAULTS
from respraft.rdb.dump import unseal, version_of
from respraft.rdb.primitives import spend_nothing
from respraft.rdb.streams import StreamValue
from respraft.rdb.values import Kind as ValueKind
from respraft.rdb.values import decode_value
from respraft.resp.replies import RESP2, RESP3, encode
from tests.support.small_limits import rows_soon
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.lines.families import FAMILIES
from tests.unit.commands.lines.field_expiry import FIELD_EXPIRY_OF_VALKEY
from tests.unit.commands.lines.streams import large_stream, without_times
from tests.unit.commands.lines.strings import STRINGS
from tests.unit.commands.lines.words import KEY_NAMES
from tests.unit.commands.redis_server import FROZEN, REFERENCE, KeyEvent, RedisServer, reference
from tools.published import NEWER

pytestmark = pytest.mark.requires_tool(REFERENCE)

FROZEN_LEVEL: Final = 2

SCRIPTS: Final = Path(__file__).with_name("differential")

CLOCK_TOLERANCE_MS: Final = 60_000
"""Two commands of one sequence run on the two sides within this time. All expire times are farther apart."""

TIMED_MS: Final = {b"TTL": 1000, b"EXPIRETIME": 1000, b"PTTL": 1, b"PEXPIRETIME": 1}
UNORDERED: Final = (
    b"KEYS SCAN HGETALL HKEYS HVALS HRANDFIELD HSCAN SMEMBERS SUNION SINTER SDIFF SPOP SRANDMEMBER SSCAN"
    b" ZRANDMEMBER ZSCAN"
).split()

DEFAULT_SETTINGS: Final = [
    *(b"CONFIG", b"SET"),
    *[
        word.encode()
        for name, value in DEFAULTS.items()
        # Redis has no long commands and no RAFT.WATCH, and has letters for keyspace notifications.
        if name
        not in (
            "event-lease",
            "long-command-timeout",
            "quarantine-time",
            "watch-history-max-revisions",
            "notify-keyspace-events",
        )
        for word in (name, str(value))
    ],
]

ON_BYTES: Final = (b"APPEND", b"SETRANGE", b"GETRANGE", b"SUBSTR", b"LCS")
"""These would damage a HyperLogLog, or show the estimate that PFCOUNT stores in Redis."""

SCANS: Final = (b"HSCAN", b"SSCAN", b"ZSCAN")
TIMEOUT_IS_LAST: Final = (b"BLPOP", b"BRPOP", b"BRPOPLPUSH", b"BZPOPMIN", b"BZPOPMAX")
ONLY_IN_VALKEY: Final = (b"HGETEX", b"HSETEX", b"HGETDEL")

NIL: Final = b"$-1\r\n"
TIME_OVER: Final = b"*-1\r\n"
"""What Redis replies to a client whose blocking command timed out. The server does this here, and not the
command."""

STATE: Final = [
    *(
        [command, key]
        for key in KEY_NAMES
        for command in (b"TYPE", b"GET", b"PEXPIRETIME", b"HGETALL", b"SMEMBERS")
    ),
    *([b"LRANGE", key, b"0", b"-1"] for key in KEY_NAMES),
    *([b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"] for key in KEY_NAMES),
    *([b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"0"] for key in KEY_NAMES),
    *([b"HPEXPIRETIME", key, b"FIELDS", b"3", b"f", b"g", b"h"] for key in KEY_NAMES),
    [b"KEYS", b"*"],
]
"""Commands that show all that a sequence left behind."""


def blocks_in(pattern):
    """Return the sequences of commands in some text files. Each has a title, and ends at an empty line."""
    return [
        pytest.param(block.splitlines()[1:], id=block.splitlines()[0].removeprefix("# "))
        for path in sorted(SCRIPTS.glob(pattern))
        for block in path.read_text(encoding="ascii").strip().split("\n\n")
    ]


def blocks_of_newer_servers():
    """Return the sequences in the directories of `differential/`, each with its server's program."""
    return [
        pytest.param(program, *block.values, id=block.id, marks=pytest.mark.requires_tool(program))
        for program in sorted(path.name for path in SCRIPTS.iterdir() if path.is_dir())
        for block in blocks_in(f"{program}/*.txt")
    ]


def is_in_redis_7_0(definition):
    is_own = definition.documentation or definition.name.startswith(b"RAFT.")
    return not (is_own or definition.level > 1 or definition.full_name in NEWER)


DATA_COMMANDS: Final = [
    command
    for command in CommandTable(KEYSPACE_COMMANDS).commands
    if command.kind is not Kind.ANYWHERE
    and command.name != b"JSON.DEBUG"
    and (is_in_redis_7_0(command) or re.fullmatch(rb"Z(REV)?RANK|H.*(EXPIRE|TTL|PERSIST).*", command.name))
]


def _spec_name(spec: Definition) -> str:
    return spec.full_name


@pytest.fixture(scope="module")
def redis() -> Iterator[RedisServer]:
    with reference(REFERENCE) as server:
        yield server


@pytest.fixture(scope="module")
def frozen() -> Iterator[RedisServer]:
    with reference(FROZEN) as server:
        yield server


@pytest.mark.parametrize("protocol", [RESP2, RESP3])
@pytest.mark.parametrize("lines", blocks_in("*.txt"))
def test_the_listed_sequences_get_the_replies_of_redis(
    redis: RedisServer, proxied, lines: list[str], protocol: int
) -> None:
    compare(redis, [_words(line) for line in lines], protocol, proxied=proxied)


@pytest.mark.requires_tool(FROZEN)
@pytest.mark.parametrize("lines", blocks_in("*.txt"))
def test_the_listed_sequences_get_the_replies_of_redis_7_0_at_level_2(frozen, lines):
    compare(frozen, [_words(line) for line in lines], level=FROZEN_LEVEL)


@pytest.mark.parametrize("protocol", [RESP2, RESP3])
@pytest.mark.parametrize(("program", "lines"), blocks_of_newer_servers())
def test_what_is_newer_than_redis_7_0_replies_as_the_server_that_has_it(
    newer, proxied, program, lines, protocol
):
    compare(newer(program), [_words(line) for line in lines], protocol, proxied=proxied)


@pytest.mark.slow
@pytest.mark.parametrize("family", FAMILIES)
@given(data=st.data())
@settings(max_examples=120, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
def test_random_sequences_get_the_replies_of_redis(
    redis: RedisServer, proxied, family: str, data: st.DataObject
) -> None:
    lines = st.lists(st.one_of(FAMILIES[family], FAMILIES[family], STRINGS), min_size=1, max_size=40)
    drawn = [args for args in data.draw(lines) if family != "hyperloglog" or args[0] not in ON_BYTES]
    compare(redis, [*drawn, *STATE], data.draw(st.sampled_from([RESP2, RESP3])), proxied=proxied)


@pytest.mark.slow
@pytest.mark.requires_tool(FROZEN)
@pytest.mark.parametrize("family", ["lists", "sorted sets", "bitmaps", "streams"])
@given(data=st.data())
@settings(max_examples=25, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
def test_random_sequences_get_the_replies_of_redis_7_0_at_level_2(frozen, family, data):
    """These are the families that level 3 changes."""
    lines = data.draw(st.lists(FAMILIES[family], min_size=10, max_size=40))
    compare(frozen, list(filter(_is_as_in_7_0, [*lines, *STATE])), level=FROZEN_LEVEL)


def _is_as_in_7_0(args):
    """Level 2 has TTLs of fields and XREAD `+`, and its BITPOS finds a clear bit in an empty string."""
    is_newer = args[0] == b"HPEXPIRETIME" or (args[0] == b"XREAD" and b"+" in args)
    return not is_newer and not (args[0] == b"SET" and args[2] == b"")


@pytest.fixture
def small_limits() -> Iterator[None]:
    with rows_soon():
        yield


@pytest.mark.slow
@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize("family", ["hashes", "lists", "sets", "sorted sets", "sorted sets by member"])
@given(data=st.data())
@settings(max_examples=80, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
def test_random_sequences_on_rows_get_the_replies_of_redis(
    redis: RedisServer, family: str, data: st.DataObject
) -> None:
    compare(redis, [*data.draw(st.lists(FAMILIES[family], min_size=1, max_size=40)), *STATE])


@pytest.fixture
def default_settings(redis: RedisServer, proxied) -> Iterator[None]:
    """Give the servers their default settings back behind the test."""
    yield
    for server in filter(None, (redis, proxied)):
        server.run(DEFAULT_SETTINGS)


@pytest.mark.slow
@pytest.mark.usefixtures("default_settings")
@pytest.mark.parametrize(
    ("family", "prefix"),
    [
        ("hashes", "hash-"),
        ("lists", "list-"),
        ("sets", "set-"),
        ("sorted sets", "zset-"),
        ("streams", "stream-"),
        ("hyperloglog", "hll-"),
    ],
)
@given(data=st.data())
@settings(max_examples=80, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
def test_random_sequences_with_other_settings_get_the_replies_of_redis(
    redis: RedisServer, proxied, family: str, prefix: str, data: st.DataObject
) -> None:
    """A setting counts from the next write on."""
    names = [name.encode() for name in DEFAULTS if name.startswith(prefix)]
    change = st.builds(
        lambda name, value: [b"CONFIG", b"SET", name, b"%d" % value],
        st.sampled_from(names),
        st.sampled_from([0, 1, 2, 3, 5, 20, 60, 300, 100_000]),
    )
    lines = st.lists(st.one_of(*[FAMILIES[family]] * 3, change), min_size=1, max_size=40)
    # The form of a string depends on what was done to it in Redis, and on its value here.
    encodings = [[b"OBJECT", b"ENCODING", key] for key in KEY_NAMES if family != "hyperloglog"]
    first = data.draw(change)
    compare(redis, [DEFAULT_SETTINGS, first, *data.draw(lines), *encodings, *STATE], proxied=proxied)


@pytest.mark.slow
@pytest.mark.requires_tool("valkey-server")
@given(lines=st.lists(FIELD_EXPIRY_OF_VALKEY, min_size=1, max_size=40))
@settings(max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
def test_random_field_expiry_commands_get_the_replies_of_valkey(
    newer, proxied, lines: list[list[bytes]]
) -> None:
    """At level 3, only those do that Redis 7.4 lacks."""
    valkey = newer("valkey-server")
    compare(valkey, [args for args in (*lines, *STATE) if b"NOVALUES" not in args], level=FROZEN_LEVEL)
    compare(
        valkey, [*[args for args in lines if args[0] in (b"HSET", *ONLY_IN_VALKEY)], *STATE], proxied=proxied
    )


def test_hyperloglogs_become_dense_as_in_redis(redis: RedisServer, proxied) -> None:
    adds = [
        [b"PFADD", b"%d" % (start % 3), *map(b"%d".__mod__, range(start * 97, start * 97 + 500))]
        for start in range(60)
    ]
    counts = [[b"PFCOUNT", b"0"], [b"PFCOUNT", b"0", b"1", b"2"], [b"PFMERGE", b"all", b"1", b"2"]]
    shown = [
        [*words, key] for key in (b"0", b"1", b"2", b"all") for words in ([b"GET"], [b"PFDEBUG", b"GETREG"])
    ]
    compare(redis, [*adds, *counts, *shown], proxied=proxied)


@pytest.mark.parametrize("seed", range(4))
def test_stream_nodes_end_where_those_of_redis_do(redis: RedisServer, proxied, seed: int) -> None:
    """Nodes of streams end where those of Redis do: trimming with ~ shows it."""
    compare(redis, large_stream(seed, 1500), proxied=proxied)


@pytest.mark.parametrize("spec", DATA_COMMANDS, ids=_spec_name)
def test_every_number_of_arguments_gets_the_reply_of_redis(
    redis: RedisServer, proxied, spec: Definition
) -> None:
    """Whatever the number of arguments, the reply is the same, mostly that it is the wrong number."""
    word = b"0.001" if spec.name in TIMEOUT_IS_LAST else b"1"
    calls = [[spec.name, *[word] * count] for count in range(8)]
    compare(redis, [args for call in calls for args in (call, [b"FLUSHDB"])], proxied=proxied)


def compare(
    redis: RedisServer,
    commands: list[list[bytes]],
    protocol: int = RESP2,
    *,
    level: int = FEATURE_LEVEL,
    proxied=None,
) -> None:
    """Run the same commands on both sides, from nothing, and hold each reply against the other."""
    for server in filter(None, (redis, proxied)):
        server.run_all([[b"HELLO", b"%d" % protocol], [b"FLUSHALL"], [b"SELECT", b"0"]])
        server.key_events()
    keyspace = Keyspace(now_ms=int(time.time() * 1000))
    keyspace.machine.use_level(level)
    database, proxied_replies = 0, _replies_of(proxied, commands)
    for args in commands:
        theirs = _run_in_redis(redis, args)
        if args[0].upper() == b"SET" and len(args) > 4:  # Redis keeps a key of the past until it looks at it.
            redis.run([b"EXISTS", args[1]])
        if proxied:
            _assert_same(args, next(proxied_replies), theirs)
        elif args[0] == b"SELECT" and len(args) == 2:  # The connection's, hence not for the machine.
            database = int(args[1]) if theirs == b"+OK\r\n" else database
        else:
            _assert_same(args, encode(_run(keyspace, args, database), protocol), theirs)
    # Redis removes expired keys at moments of its own.
    their_events = [event for event in redis.key_events() if event[1] != "expired"]
    our_events = proxied.key_events() if proxied else key_events(keyspace)
    assert our_events is None or [event for event in our_events if event[1] != "expired"] == their_events


def _replies_of(server: RedisServer, commands: list[list[bytes]]) -> Iterator[bytes]:
    """Run one command at a time, but a final STATE as a pipeline, which saves most of the round trips."""
    has_state = commands[-len(STATE) :] == STATE
    for args in commands[: -len(STATE)] if has_state else commands:
        yield _run_in_redis(server, args)
    if has_state:
        yield from server.run_all(STATE)


def _run_in_redis(redis: RedisServer, args: list[bytes]) -> bytes:
    """Run a command there. A scan goes on to its end, because a random seed decides where a page ends."""
    reply = redis.run(args)
    if args[0].upper() not in SCANS or reply[:1] != b"*":
        return reply
    cursor, elements = _decoded(reply)
    while cursor != b"0":
        cursor, more = _decoded(redis.run([*args[:2], cursor, *args[3:]]))
        elements += more
    return encode([cursor, elements], RESP2)


def _run(keyspace: Keyspace, args: list[bytes], database: int) -> Any:
    """Run a command here. A scan goes on to its end, as Redis returns a small collection whole."""
    if args[0] == b"CONFIG" and len(args) > 3:
        return keyspace.apply(args)
    reply: Any = keyspace.run(args, database)
    if args[0].upper() in SCANS and isinstance(reply, list):
        while reply[0] != b"0":
            part: Any = keyspace.run([*args[:2], reply[0], *args[3:]], database)
            reply = [part[0], reply[1] + part[1]]
    return reply


def key_events(keyspace: Keyspace) -> list[KeyEvent]:
    """Return the keyspace notifications of all commands so far, as Redis publishes them."""
    published = [effect for effect in keyspace.effects if effect.kind != DATABASE_CHANGED]
    return [(effect.database, effect.event, effect.key) for effect in published]


def _assert_same(args: list[bytes], ours: bytes, theirs: bytes) -> None:
    name = args[0].upper()
    if _comparable(ours) == _comparable(theirs):
        return
    if name in (b"BLMOVE", b"BRPOPLPUSH") and (ours, theirs) == (NIL, TIME_OVER):
        return
    if name == b"DUMP" and ours[:1] == theirs[:1] == b"$":  # It has the oldest format here.
        assert _dumped(ours) == _dumped(theirs), args
    elif name in (b"HTTL", b"HPTTL") and ours[:1] == theirs[:1] == b"*":
        for pair in zip(_decoded(ours), _decoded(theirs), strict=True):
            _assert_same([name[1:]], *[b":%d\r\n" % each for each in pair])
    elif name in TIMED_MS and ours[:1] == theirs[:1] == b":":
        ours_ms, theirs_ms = (int(reply[1:]) * TIMED_MS[name] for reply in (ours, theirs))
        assert min(ours_ms, theirs_ms) >= 0, (args, ours, theirs)
        assert abs(ours_ms - theirs_ms) <= CLOCK_TOLERANCE_MS, (args, ours, theirs)
    elif name in UNORDERED and ours[:1] == theirs[:1] in (b"*", b"~", b"%"):
        assert _sorted(ours) == _sorted(theirs), (args, ours, theirs)
    elif name in (b"XINFO", b"XPENDING") and ours[:1] == theirs[:1] in (b"*", b"%"):
        assert without_times(args, _decoded(ours)) == without_times(args, _decoded(theirs)), args
    else:
        pytest.fail(f"{args}: {ours!r} here, {theirs!r} in Redis")


def _comparable(reply: bytes) -> bytes:
    """Take intended differences out of a reply."""
    # PFCOUNT stores its estimate in Redis, and is a read here.
    reply = re.sub(rb"(HYLL....).{8}", rb"\1", reply, flags=re.DOTALL)
    # Redis keeps the sign of a score of -0 in large sorted sets and drops it in small ones. Here it has none.
    return reply.replace(b"$2\r\n-0\r\n", b"$1\r\n0\r\n").replace(b",-0\r\n", b",0\r\n")


def _dumped(reply: bytes) -> Any:
    """Return the value in a reply of DUMP, without what only newer formats have."""
    payload = _decoded(reply)
    value = decode_value(unseal(payload, any_version=True), spend_nothing, version=version_of(payload))
    if isinstance(value, StreamValue):
        return value._replace(groups=[group._replace(active={}) for group in value.groups])
    elements = list(map(_comparable, value.elements))
    if value.kind is ValueKind.HASH:
        return dict(zip(elements[::2], elements[1::2], strict=True)), sorted(value.expire_times)
    if value.kind is ValueKind.SORTED_SET:
        return dict(zip(elements, value.scores, strict=True))
    return value.kind, sorted(elements) if value.kind is ValueKind.SET else elements


def _words(line: str) -> list[bytes]:
    """Take a line of a script apart at the spaces outside quotes; \\xff, \\r and \\n are single bytes."""
    words = [word.encode("ascii") for word in shlex.split(line)]
    return [re.sub(rb"\\(?:x(..)|([rn]))", _unescaped, word) for word in words]


def _unescaped(match: re.Match[bytes]) -> bytes:
    return bytes.fromhex(match[1].decode()) if match[1] else {b"r": b"\r", b"n": b"\n"}[match[2]]


def _decoded(reply: bytes) -> Any:
    reader = hiredis.Reader()
    reader.feed(reply)
    return reader.gets()


def _sorted(reply: bytes) -> Any:
    """Sort the keys of KEYS, or those of SCAN, which follow the cursor."""
    decoded = _decoded(reply)
    if isinstance(decoded, dict):
        return decoded
    if reply.startswith(b"*2\r\n$") and isinstance(decoded[-1], list):
        return [decoded[0], sorted(decoded[1])]
    return sorted(decoded)
