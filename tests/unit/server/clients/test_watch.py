"""WATCH: each change that aborts EXEC in Redis aborts it here, and RAFT.IF sees it, too."""

import time
from collections.abc import Iterator
from types import SimpleNamespace

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from respraft.engine.multi import Watched, encode_transaction
from respraft.keyspace.revision_clock import PLACE_BITS
from respraft.resp.replies import NULL_ARRAY, OK
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.clients.multi import Watch
from respraft.server.clients.watch import STEPS_MAX, AbsentKeys, WatchedKeys
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.lines.families import FAMILIES
from tests.unit.commands.lines.words import KEY_NAMES
from tests.unit.commands.redis_server import RedisServer, reference


class Watcher:
    """A connection that watches keys of database 0. Its node gets all effects just before EXEC."""

    def __init__(self, keyspace: Keyspace, *keys: bytes) -> None:
        self._keyspace = keyspace
        self.watch = Watch()
        effects = EffectQueue(want=lambda _kinds: None, call_soon=lambda _callback: None)
        self._absent = AbsentKeys(effects, keyspace.machine.ready_keys(keyspace.now_ms).holders_of)
        newest = max([effect.revision for effect in keyspace.effects], default=0)
        for key in keys:
            revision = self.watch.revisions[0, key] = keyspace.run([b"RAFT.REVISION", key])
            if not revision:
                self.watch.absent_since[0, key] = newest + 1, 0
                self._absent.add(self.watch, 0, key, newest)

    def aborts(self) -> bool:
        """Tell whether EXEC gives nil. That must not depend on whether the transaction writes."""
        self._absent.on_effects(self._keyspace.effects)
        self._absent.remove(self.watch)
        command = encode_transaction([], [], self.watch.watched())
        now_ms = self._keyspace.now_ms
        assert self._keyspace.machine.read([(0, command)], now_ms, now_ms) == [self._keyspace.apply(command)]
        return self.watch.changed or self._keyspace.apply(command) is NULL_ARRAY


def new_keyspace(level: int = 3) -> Keyspace:
    keyspace = Keyspace(now_ms=int(time.time() * 1000))
    keyspace.machine.use_level(level)
    return keyspace


def transaction(keyspace: Keyspace, lines: list[tuple[int, str]]) -> object:
    commands = [line.encode().split() for _, line in lines]
    return keyspace.apply(encode_transaction(commands, [database for database, _ in lines]))


@pytest.fixture(scope="module")
def redis() -> Iterator[RedisServer]:
    with reference() as server:
        yield server


def aborts_in_redis(redis: RedisServer) -> bool:
    redis.run([b"MULTI"])
    return redis.run([b"EXEC"]) == b"*-1\r\n"


_DATABASE_LINES = st.lists(
    st.tuples(
        st.integers(0, 2),
        st.sampled_from(
            [
                *["SET k v", "SET k v", "DEL k", "SET other v", "RENAME other k", "RENAME k other"],
                *["MOVE k 0", "MOVE k 1", "COPY other k DB 0", "COPY k k DB 1 REPLACE", "PEXPIRE k 0"],
                *[
                    "SWAPDB 0 1",
                    "SWAPDB 1 0",
                    "SWAPDB 1 2",
                    "SWAPDB 0 2",
                    "SWAPDB 0 0",
                    "FLUSHDB",
                    "FLUSHALL",
                ],
            ]
        ),
    ),
    max_size=5,
)


@pytest.mark.slow
@pytest.mark.requires_tool("redis-server")
@given(before=_DATABASE_LINES, after=_DATABASE_LINES, together=st.booleans())
@settings(max_examples=500)
def test_changes_of_databases_abort_exactly_as_in_redis(
    redis: RedisServer, before: list[tuple[int, str]], after: list[tuple[int, str]], together: bool
) -> None:
    def run(lines: list[tuple[int, str]]) -> None:
        for part in [lines] if together else [[line] for line in lines]:
            transaction(keyspace, part)
        for database, line in [*lines, (0, "PING")]:
            redis.run([b"SELECT", b"%d" % database])
            redis.run(line.encode().split())

    keyspace = new_keyspace()
    redis.run([b"FLUSHALL"])
    run(before)
    watcher = Watcher(keyspace, b"k")
    redis.run([b"WATCH", b"k"])
    run(after)
    assert watcher.aborts() == aborts_in_redis(redis)


@pytest.mark.slow
@pytest.mark.requires_tool("redis-server")
@pytest.mark.parametrize("family", FAMILIES)
@given(data=st.data())
@settings(max_examples=25, suppress_health_check=[HealthCheck.too_slow])
def test_each_command_that_aborts_in_redis_aborts_here(
    redis: RedisServer, family: str, data: st.DataObject
) -> None:
    keyspace = new_keyspace()
    redis.run([b"FLUSHALL"])
    for args in data.draw(st.lists(FAMILIES[family], min_size=10, max_size=30)):
        keys = [word for word in args[1:] if word in KEY_NAMES]
        if not keys or args[0] in (b"PFCOUNT", b"PFDEBUG"):  # They change only the stored form in Redis.
            continue
        key = data.draw(st.sampled_from(keys))
        watcher = Watcher(keyspace, key)
        redis.run([b"WATCH", key])
        redis.run(args)
        keyspace.run(args)
        assert not aborts_in_redis(redis) or watcher.aborts(), args


def test_swapdb_gives_keys_a_higher_revision_that_survives_a_restart() -> None:
    keyspace = new_keyspace()
    keyspace("SET k old", 1)
    keyspace("SET k new")
    revisions = [keyspace("RAFT.REVISION k")]
    for _ in range(2):
        keyspace("SWAPDB 0 1")
        revisions.append(keyspace("RAFT.REVISION k"))
    keyspace.restart()
    assert revisions[0] < revisions[1] < revisions[2] == keyspace("RAFT.REVISION k")
    assert keyspace.refusal(f"RAFT.IF k {revisions[0]} DEL k").startswith("CHANGED")
    assert keyspace("RAFT.REVISION absent") == 0
    assert keyspace(f"RAFT.IF k {revisions[2]} DEL k") == 1


@pytest.mark.parametrize("line", ["APPEND k ''", "SET k 1", "INCRBY k 0", "COPY other k REPLACE"])
def test_a_write_that_leaves_the_same_value_aborts(line: str) -> None:
    keyspace = new_keyspace()
    keyspace("MSET k 1 other 1")
    watcher = Watcher(keyspace, b"k")
    keyspace(line)
    assert watcher.aborts() and keyspace("GET k") == b"1"


def aborts_in_the_log(keyspace: Keyspace, since: int) -> bool:
    """Run a transaction that watches the absent key `k`. Its node has seen no effect from a revision on."""
    command = encode_transaction([], [], [Watched(0, b"k", -since)])
    reply = keyspace.apply(command)
    assert keyspace.machine.read([(0, command)], keyspace.now_ms, keyspace.now_ms) == [reply]
    return reply is NULL_ARRAY


def next_revision(keyspace: Keyspace) -> int:
    keyspace("SET mark 1")
    return keyspace("RAFT.REVISION mark") + (1 << PLACE_BITS)


@pytest.mark.parametrize(
    "lines",
    [
        ["SET k v"],
        ["SET k v", "DEL k"],
        ["SET k v", "RENAME k other"],
        ["SET k v", "MOVE k 1"],
        ["SET k v", "FLUSHDB"],
        ["SET k v", "FLUSHALL"],
        ["SET k v", "SWAPDB 0 1"],
        ["SET k v PX 1"],
        ["HSET k f v", "HPEXPIRE k 1 FIELDS 1 f"],
        ["LPUSH k v", "BRPOP k 0"],
    ],
)
@pytest.mark.parametrize("removes_expired", [True, False])
def test_the_log_sees_a_key_that_comes_while_exec_is_under_way(
    lines: list[str], removes_expired: bool
) -> None:
    keyspace = new_keyspace()
    keyspace.machine.want_effects(0)  # So a push and its pop need not store the list.
    since = next_revision(keyspace)
    keyspace.apply_all([line.encode().split() for line in lines])
    keyspace.now_ms += 1
    if removes_expired:
        keyspace.machine.expire(since >> PLACE_BITS, keyspace.now_ms)
        keyspace.machine.commit({})
    keyspace.restart()
    assert aborts_in_the_log(keyspace, since)
    keyspace("DEL k")
    assert not aborts_in_the_log(keyspace, next_revision(keyspace))


def test_other_deletions_do_not_abort_exec_that_is_under_way() -> None:
    keyspace, old = new_keyspace(), [b"%d" % number for number in range(20_000)]
    keyspace.apply_all([[b"SET", key, b"v"] for key in old])
    keyspace.apply(REFUSE_LONG_COMMANDS)
    since = next_revision(keyspace)
    assert keyspace.apply([b"DEL", *old]) == len(old)
    transaction(keyspace, [(0, "SET other v"), (0, "DEL other"), (1, "SET k v"), (1, "DEL k")])
    transaction(keyspace, [(1, "SET k v"), (1, "FLUSHDB"), (1, "SWAPDB 1 2")])
    undone = [(0, "SET k v"), (0, "DEL k"), *[(0, "DEL" + " k" * 90_000)] * 3]
    assert "too much work" in str(transaction(keyspace, undone))
    assert not aborts_in_the_log(keyspace, since)


def test_a_swapdb_that_is_undone_changes_no_revision() -> None:
    keyspace = new_keyspace()
    keyspace("SET k v")
    keyspace.apply(REFUSE_LONG_COMMANDS)
    watcher = Watcher(keyspace, b"k")
    assert "too much work" in str(
        transaction(keyspace, [(0, "SWAPDB 0 1"), *[(0, "DEL" + " k" * 90_000)] * 3])
    )
    assert not watcher.aborts()


def test_entries_of_level_2_keep_their_results() -> None:
    keyspace = new_keyspace(2)
    transaction(keyspace, [(0, "SET k blue"), (1, "SET k green"), (1, "HSET h f 1 g 2")])
    keyspace("HPEXPIRE h 10 FIELDS 1 f", 1)
    revisions = [keyspace("RAFT.REVISION k"), keyspace("RAFT.REVISION h", 1)]
    keyspace("SWAPDB 0 1")
    keyspace.now_ms += 10
    assert [keyspace("RAFT.REVISION k"), keyspace("RAFT.REVISION h")] == revisions
    assert keyspace(f"RAFT.IF h {revisions[1]} SET x 1") == OK
    keyspace("DEL k")
    keyspace.restart()
    assert keyspace.machine.meta(b"keyspace/swaps") is keyspace.machine.meta(b"keyspace/removals") is None


@pytest.mark.parametrize("fields", [3, 1000])
def test_a_field_that_expires_changes_its_hash_before_it_is_removed(fields: int) -> None:
    keyspace = new_keyspace()
    keyspace("HSET h" + "".join([f" {number} value" for number in range(fields)]))
    keyspace("HPEXPIRE h 10 FIELDS 1 0")
    keyspace("HPEXPIRE h 20 FIELDS 1 1")
    first, early, watcher = keyspace("RAFT.REVISION h"), Watcher(keyspace, b"h"), Watcher(keyspace, b"h")
    keyspace.now_ms += 9
    assert not early.aborts()
    assert (
        keyspace.machine.read([(0, [b"RAFT.REVISION", b"h"])], keyspace.now_ms, keyspace.now_ms + 1) is None
    )
    keyspace.now_ms += 1
    assert watcher.aborts()
    second, watcher = keyspace("RAFT.REVISION h"), Watcher(keyspace, b"h")
    keyspace.now_ms += 10
    assert watcher.aborts()
    for revision in (first, second):
        assert keyspace.refusal(f"RAFT.IF h {revision} DEL h").startswith("CHANGED")
    keyspace.machine.expire(1000, keyspace.now_ms)
    keyspace.machine.commit({})
    third = keyspace("RAFT.REVISION h")
    assert first < second < third
    assert keyspace(f"RAFT.IF h {third} DEL h") == 1


@pytest.mark.parametrize("lines", [["SET k v PX 10"], ["HSET k f v", "HPEXPIRE k 10 FIELDS 1 f"]])
def test_only_a_key_that_expires_after_watch_aborts(lines: list[str]) -> None:
    keyspace = new_keyspace()
    for line in lines:
        keyspace(line)
    before = Watcher(keyspace, b"k")
    keyspace.now_ms += 10
    after = Watcher(keyspace, b"k")
    assert before.aborts()
    assert keyspace.machine.expire(1000, keyspace.now_ms) == 1
    keyspace.effects += keyspace.machine.commit({})
    assert not after.aborts()


@pytest.mark.parametrize(("swaps", "has_gap"), [(1, False), (STEPS_MAX // 100, True)])
def test_the_work_for_following_keys_through_swapdb_is_limited(swaps: int, has_gap: bool) -> None:
    keyspace, keys = new_keyspace(), [b"%d" % number for number in range(100)]
    keyspace.apply_all([[b"SET", key, b"v"] for key in keys], 1)
    watcher = Watcher(keyspace, *keys)
    transaction(keyspace, [(0, "SWAPDB 1 2")] * swaps)
    assert not watcher.aborts()
    assert watcher.watch.has_gap == has_gap, "then the log decides"


@pytest.mark.parametrize("key", [b"k", b"other"])
def test_the_log_decides_after_effects_were_missed(key: bytes) -> None:
    keyspace, soon = new_keyspace(8), []
    keyspace("SET first 1")
    effects = EffectQueue(want=lambda _kinds: None, call_soon=soon.append)
    watches = WatchedKeys(
        effects,
        holders_of=lambda _key: set(),
        newest_revision=lambda: keyspace.machine.revisions.last,
        time_ms=lambda: keyspace.now_ms,
    )
    client = SimpleNamespace(database=0, watch=Watch())
    watches.add(client, b"k", 0)
    keyspace.apply_all([[b"SET", key, b"v"], [b"DEL", key]])
    effects.on_effects_missed()
    watches.settle(client)
    while soon:
        soon.pop(0)()
    assert not (client.watch.changed or client.watch.is_lost)
    reply = keyspace.apply(encode_transaction([], [], client.watch.watched()))
    assert reply == (NULL_ARRAY if key == b"k" else [])
