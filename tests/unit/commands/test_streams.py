"""Streams: what a comparison with Redis cannot show, because it depends on the clock or on our limits."""

from typing import cast

import pytest

from respraft.commands.registry import lookup
from respraft.commands.stream_reads import read_keys
from respraft.engine.budget import WRITE_WORK_MAX
from respraft.engine.effects import ALL_EFFECTS
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Later, NullArray, PairMap, Reply
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.commands.keyspace import NOON_MS, Keyspace

NOON = b"%d" % NOON_MS


@pytest.fixture
def keyspace() -> Keyspace:
    return Keyspace()


def test_a_star_gives_ids_from_the_time_of_the_log(keyspace: Keyspace) -> None:
    assert keyspace("XADD s * a 1") == NOON + b"-0"
    assert keyspace("XADD s * a 1") == NOON + b"-1"
    keyspace.now_ms += 1
    assert keyspace("XADD s * a 1") == b"%d-0" % (NOON_MS + 1)


def test_ids_rise_when_the_clock_goes_back(keyspace: Keyspace) -> None:
    keyspace("XADD s * a 1")
    keyspace.now_ms -= 1000
    assert keyspace("XADD s * a 1") == NOON + b"-1"


def test_a_sequence_does_not_run_over(keyspace: Keyspace) -> None:
    keyspace("XADD s 1-18446744073709551615 a 1")
    assert "equal or smaller" in keyspace.refusal("XADD s 1-* a 1")


def test_idle_times_are_those_of_the_log(keyspace: Keyspace) -> None:
    keyspace("XADD s 1 a 1")
    keyspace("XGROUP CREATE s g 0")
    keyspace("XREADGROUP GROUP g me STREAMS s >")
    keyspace.now_ms += 5000
    assert keyspace("XPENDING s g - + 1") == [[b"1-0", b"me", 5000, 1]]
    assert keyspace("XAUTOCLAIM s g you 5001 0") == [b"0-0", [], []]
    assert keyspace("XAUTOCLAIM s g you 5000 0 JUSTID") == [b"0-0", [b"1-0"], []]
    keyspace.now_ms += 7
    assert keyspace("XINFO CONSUMERS s g") == [
        {b"name": b"me", b"pending": 0, b"idle": 5007, b"inactive": 5007},
        {b"name": b"you", b"pending": 1, b"idle": 7, b"inactive": 7},
    ]


def test_streams_that_are_read_are_a_map(keyspace: Keyspace) -> None:
    keyspace("XADD s 1 a 1")
    assert keyspace("XREAD STREAMS s 0") == PairMap([(b"s", [[b"1-0", [b"a", b"1"]]])])
    assert isinstance(keyspace("XREAD STREAMS s 1"), NullArray)


def test_plus_means_the_last_entry_of_a_stream(keyspace: Keyspace) -> None:
    assert isinstance(keyspace("XREAD STREAMS s +"), NullArray)
    for number in (1, 2, 3):
        keyspace(f"XADD s {number} a {number}")
    last = PairMap([(b"s", [[b"3-0", [b"a", b"3"]]])])
    assert keyspace("XREAD COUNT 9 STREAMS s nothing + 0") == last
    keyspace("XDEL s 3")
    assert keyspace("XREAD STREAMS s +") == PairMap([(b"s", [[b"2-0", [b"a", b"2"]]])])
    keyspace("XTRIM s MAXLEN 0")
    reply = keyspace("XREAD BLOCK 0 STREAMS s +")
    assert isinstance(reply, Later)
    assert reply.args[-1] == b"+"


def test_plus_is_no_id_in_an_entry_below_level_3(keyspace: Keyspace) -> None:
    keyspace.machine.use_level(2)
    keyspace("XADD s 1 a 1")
    script = "return {redis.pcall('XREAD', 'STREAMS', KEYS[1], '+'), redis.call('SET', 'k', 'v')}"
    (refusal, _) = cast(list[Reply], keyspace.apply([b"EVAL", script.encode(), b"1", b"s"]))
    assert isinstance(refusal, ReplyError)
    assert refusal.code == "ERR"


def test_too_much_work_changes_nothing(keyspace: Keyspace) -> None:
    keyspace("XGROUP CREATE s g 0 MKSTREAM")
    for number in range(1, 12):
        assert (
            keyspace.run([b"XADD", b"s", b"%d" % number, *[b""] * (WRITE_WORK_MAX // 5)]) == b"%d-0" % number
        )
    keyspace.apply([b"ACL", b"SETUSER", b"default", b"on nopass ~* &* +@all", b"-@long"])
    assert "too much work" in keyspace.refusal("XREADGROUP GROUP g me STREAMS s >")
    assert keyspace("XINFO CONSUMERS s g") == []


def test_stream_commands_send_keyspace_notifications() -> None:
    machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
    machine.want_effects(ALL_EFFECTS)
    lines = (
        "XGROUP CREATE s g 0 MKSTREAM",
        "XADD s MAXLEN 0 1 a 1",
        "XADD s 2 a 1",
        "XREADGROUP GROUP g me STREAMS s >",
        "XREADGROUP GROUP g me STREAMS s >",
        "XCLAIM s g you 0 2",
        "XACK s g 2",
        "XGROUP CREATECONSUMER s g other",
        "XGROUP DELCONSUMER s g other",
        "XGROUP SETID s g 0",
        "XDEL s 2 3",
        "XDEL s 2",
        "XSETID s 5",
        "XTRIM s MAXLEN 0",
        "XGROUP DESTROY s g",
    )
    machine.apply(CommittedBatch(1, NOON_MS, [line.encode().split() for line in lines]))
    assert [effect.event for effect in machine.commit({})] == [
        "xgroup-create",
        "xadd",
        "xtrim",
        "xadd",
        "xgroup-createconsumer",
        "xgroup-createconsumer",
        "xgroup-createconsumer",
        "xgroup-delconsumer",
        "xgroup-setid",
        "xdel",
        "xsetid",
        "xgroup-destroy",
    ]


@pytest.mark.parametrize(
    ("line", "keys"),
    [
        (b"XREAD STREAMS a b 0 0", [b"a", b"b"]),
        (b"XREAD BLOCK 0 COUNT 1 streams a 0", [b"a"]),
        (b"XREADGROUP GROUP STREAMS NOACK NOACK STREAMS a >", [b"a"]),
        (b"XREAD STREAMS a b 0", []),
        (b"XREAD FOO STREAMS a 0", []),
        (b"XREAD COUNT 1 BLOCK", []),
    ],
)
def test_the_keys_follow_the_argument_streams(line: bytes, keys: list[bytes]) -> None:
    assert read_keys(line.split()) == keys


def consumer_times(keyspace):
    return {each[b"name"]: (each[b"idle"], each[b"inactive"]) for each in keyspace("XINFO CONSUMERS s g")}


@pytest.mark.parametrize(
    ("line", "inactive_ms"),
    [
        ("XREADGROUP GROUP g old STREAMS s >", 5),
        ("XREADGROUP GROUP g old NOACK STREAMS s >", 105),
        ("XREADGROUP GROUP g old STREAMS s 0", 105),
        ("XCLAIM s g old 0 1-1", 5),
        ("XCLAIM s g old 1000 1-1", 105),
        ("XAUTOCLAIM s g old 0 0", 5),
        ("XAUTOCLAIM s g old 1000 0", 105),
    ],
)
def test_a_consumer_of_level_2_is_active_when_an_entry_becomes_pending_for_it(line, inactive_ms):
    keyspace = Keyspace()
    keyspace.machine.use_level(2)
    for each in ("XADD s 1-1 a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g old STREAMS s >"):
        keyspace(each)
    keyspace("XADD s 2-1 a b")
    keyspace.machine.use_level(3)
    keyspace.now_ms += 100
    assert consumer_times(keyspace) == {b"old": (100, 100)}
    keyspace(line)
    keyspace.now_ms += 5
    assert consumer_times(keyspace) == {b"old": (5, inactive_ms)}


def with_wrapped_counters(level: int) -> Keyspace:
    """Return a keyspace whose stream has counted more than 2^63-1 entries, at level 2."""
    keyspace = Keyspace()
    keyspace.machine.use_level(2)
    for each in ("XADD s 1-1 a b", f"XSETID s 1-1 ENTRIESADDED {2**63 - 1}", "XADD s 2-1 a b"):
        keyspace(each)
    keyspace(f"XGROUP CREATE s g 1-1 ENTRIESREAD {2**63 - 1}")
    keyspace.machine.use_level(level)
    return keyspace


def test_counters_that_have_wrapped_around_survive_dump_and_restore() -> None:
    keyspace = with_wrapped_counters(3)
    keyspace("XREADGROUP GROUP g c STREAMS s >")
    keyspace.run([b"RESTORE", b"copy", b"0", keyspace("DUMP s")])
    described = keyspace("XINFO STREAM copy FULL")
    assert described == keyspace("XINFO STREAM s FULL")
    assert described[b"entries-added"] == described[b"groups"][0][b"entries-read"] == -(2**63)


def test_counters_do_not_wrap_around_at_level_2() -> None:
    keyspace = with_wrapped_counters(2)
    assert keyspace("XINFO STREAM s")[b"entries-added"] == 2**63
    assert keyspace.refusal("XREADGROUP GROUP g c STREAMS s >").startswith("ERR internal error (error)")
    assert str(keyspace.run([b"RESTORE", b"copy", b"0", keyspace("DUMP s")])) == "ERR Bad data format"


@pytest.mark.parametrize(("level", "read"), [(3, [9, 7]), (4, [2, 2])])
def test_entries_read_is_at_most_the_entries_added_from_level_4(level: int, read: list[int]) -> None:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    for line in (
        "XADD s 1-1 a b",
        "XADD s 2-1 a b",
        "XGROUP CREATE s g 0 ENTRIESREAD 9",
        "XGROUP CREATE s h 0",
    ):
        keyspace(line)
    keyspace("XGROUP SETID s h 1-1 ENTRIESREAD 7")
    assert [group[b"entries-read"] for group in keyspace("XINFO GROUPS s")] == read


@pytest.mark.parametrize("entries", [1, 500])
def test_memory_usage_counts_groups_consumers_and_pending_entries(entries: int) -> None:
    keyspace = Keyspace()
    keyspace.machine.use_level(4)
    keyspace.apply_all([[b"XADD", b"s", b"*", b"field", b"v" * 50]] * entries)
    sizes = [keyspace("MEMORY USAGE s")]
    for lines in (
        ["XGROUP CREATE s g 0"],
        [f"XGROUP CREATECONSUMER s g consumer-{number}" for number in range(300)],
        ["XREADGROUP GROUP g consumer-1 STREAMS s >"],
    ):
        for line in lines:
            keyspace(line)
        sizes.append(keyspace("MEMORY USAGE s"))
    assert sizes[0] < sizes[1] < sizes[2] - 300 * len("consumer-100") < sizes[2] < sizes[3] - 16 * entries
