"""Long reads need several turns. Their replies show the state at one moment."""

from collections.abc import Iterator

import pytest

from respraft.commands import sorted_set_ranges
from respraft.commands.registry import lookup
from respraft.costs import READ_ELEMENT_BYTES
from respraft.engine import budget
from respraft.engine.budget import ENTRY_READ_BYTES_MAX
from respraft.engine.effects import KEY_READS
from respraft.engine.long import sliced_reads
from respraft.engine.multi import encode_transaction
from respraft.engine.outcomes import Observed
from respraft.engine.scripts.observations import Observations
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.slots import slot_of
from respraft.replica.columns import UNIFORM_MIN
from respraft.replica.state_machine import CommittedBatch, ContinueLater, InWorker
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP3, Pairs, Reply, encode, encode_all
from respraft.storage.state_memory import MemoryStateStore

NOON = 1_700_000_000_000


@pytest.fixture
def machine() -> Iterator[KeyspaceMachine]:
    with pytest.MonkeyPatch.context() as patch:
        for module in (sliced_reads, sorted_set_ranges):
            patch.setattr(module, "SLICE_ELEMENTS", 100)
        machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
        numbers = [b"%03d" % number for number in range(1000)]
        write(machine, [b"RPUSH", b"list", *numbers])
        write(machine, [b"ZADD", b"zset", *[word for number in numbers for word in (number, number)]])
        write(machine, [b"SADD", b"set", *[b"m" + number for number in numbers]])
        write(machine, [b"HSET", b"hash", *[word for number in numbers for word in (number, b"v")]])
        yield machine


def write(machine: KeyspaceMachine, *commands: list[bytes]) -> None:
    machine.apply(CommittedBatch(1, NOON, list(commands)))
    machine.commit({})


def turn(machine: KeyspaceMachine, commands: list[list[bytes]]) -> list[Reply]:
    """Run one turn, and return its replies. Replace an unfinished read, as the replica does."""
    replies = machine.read([(0, args) for args in commands], NOON, NOON)
    if isinstance(replies[-1], ContinueLater):
        later = replies.pop()
        commands[len(replies)] = later.command
    return replies


def read(machine: KeyspaceMachine, args: list[bytes]) -> tuple[int, bytes]:
    """Return how many turns a read needs, and its reply in RESP3."""
    turns, commands = 1, [args]
    while not (replies := turn(machine, commands)):
        turns += 1
    return turns, encode(replies[0], RESP3)


NUMBERS = [b"%03d" % number for number in range(1000)]
PATCHES_RANGES = pytest.mark.interpreted("mypyc compiles the size of a slice into the ranges by score")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (b"LRANGE list 0 -1", NUMBERS),
        (b"LRANGE list 5 -5", NUMBERS[5:-4]),
        (b"ZRANGE zset 0 -1", NUMBERS),
        (b"ZRANGE zset 1 -1 REV", NUMBERS[-2::-1]),
        pytest.param(b"ZRANGEBYSCORE zset 10 (990", NUMBERS[10:990], marks=PATCHES_RANGES),
        pytest.param(b"ZREVRANGEBYSCORE zset 990 10 LIMIT 7 900", NUMBERS[983:83:-1], marks=PATCHES_RANGES),
        pytest.param(b"ZREVRANGEBYSCORE zset 500 10 LIMIT 7 900", NUMBERS[493:9:-1], marks=PATCHES_RANGES),
        (b"ZRANGE zset 0 -1 WITHSCORES", Pairs([(number, float(number)) for number in NUMBERS])),
    ],
)
def test_a_long_read_returns_everything(machine: KeyspaceMachine, line: bytes, expected: Reply) -> None:
    turns, reply = read(machine, line.split())
    assert reply == encode(expected, RESP3)
    assert turns >= 5


def test_long_reads_of_hashes_and_sets(machine: KeyspaceMachine) -> None:
    turns, members = read(machine, [b"SMEMBERS", b"set"])
    assert turns == 10
    assert sorted(members.split(b"\r\n")[2::2]) == [b"m" + number for number in NUMBERS]
    turns, fields = read(machine, [b"HGETALL", b"hash"])
    assert turns == 10
    assert sorted(fields.split(b"\r\n")[2::4]) == NUMBERS
    assert read(machine, [b"HVALS", b"hash"]) == (10, encode([b"v"] * 1000, RESP3))


def test_other_reads_are_answered_before_a_long_one_ends(machine: KeyspaceMachine) -> None:
    long = [b"LRANGE", b"list", b"0", b"-1"]
    assert turn(machine, [[b"LLEN", b"list"], long, [b"LLEN", b"list"]]) == [1000]
    assert turn(machine, [[b"LLEN", b"list"], long]) == [1000]


def test_a_read_begins_anew_when_its_key_changes(machine: KeyspaceMachine) -> None:
    long = [[b"LRANGE", b"list", b"0", b"-1"]]
    for _ in range(5):
        assert turn(machine, long) == []
    write(machine, [b"SET", b"other", b"1"], [b"LPUSH", b"list", b"new"])
    assert read(machine, long[0]) == (11, encode([b"new", *NUMBERS], RESP3))


def test_a_read_ends_although_its_key_changes_all_the_time(machine: KeyspaceMachine) -> None:
    long = [[b"LRANGE", b"list", b"0", b"999"]]
    for _ in range(10):
        if replies := turn(machine, long):
            break
        write(machine, [b"RPUSH", b"list", b"new"])
    assert encode_all(replies, RESP3) == encode(NUMBERS, RESP3)


@pytest.mark.interpreted("mypyc compiles the limits into the code")
def test_a_read_whose_key_changes_all_the_time_moves_to_a_worker(machine, monkeypatch):
    monkeypatch.setattr(budget, "READ_WORK_MAX", 500)
    machine.use_level(3)
    long = [[b"LRANGE", b"list", b"0", b"999"]]
    while not (replies := turn(machine, long)):
        write(machine, [b"RPUSH", b"list", b"new"])
    assert encode_all(replies[0].run.finish(), RESP3) == encode(NUMBERS, RESP3)


def test_a_long_read_between_the_writes_of_an_entry_ends_at_once(machine: KeyspaceMachine) -> None:
    replies = machine.apply(CommittedBatch(2, NOON, [], [], [(0, 0, [b"LRANGE", b"list", b"0", b"-1"])]))
    assert encode_all(replies, RESP3) == encode(NUMBERS, RESP3)


def test_a_long_read_in_a_transaction_or_a_script_ends_at_once(machine: KeyspaceMachine) -> None:
    long = [b"LRANGE", b"list", b"0", b"-1"]
    script = [b"EVAL_RO", b"return redis.call('LRANGE', 'list', 0, -1)", b"0"]
    assert encode_all(turn(machine, [encode_transaction([long, long], [0, 0])]), RESP3) == encode(
        [NUMBERS] * 2, RESP3
    )
    assert encode_all(turn(machine, [script]), RESP3) == encode(NUMBERS, RESP3)


def test_the_keys_of_a_slot_are_found_in_several_turns(machine: KeyspaceMachine) -> None:
    write(machine, *[[b"SET", b"{tag}" + number, b"v"] for number in NUMBERS[:950]])
    slot = b"%d" % slot_of(b"tag")
    assert read(machine, [b"CLUSTER", b"COUNTKEYSINSLOT", slot]) == (10, b":950\r\n")
    turns, keys = read(machine, [b"CLUSTER", b"GETKEYSINSLOT", slot, b"150"])
    assert (turns, keys.count(b"{tag}")) == (2, 150)


def test_a_slice_that_meets_an_expiring_key_needs_a_log_entry_in_each_attempt(machine):
    """The replica repeats a turn that has met such a key. A read that began anew then might never end."""
    write(machine, *[[b"SET", b"{tag}" + number, b"v"] for number in NUMBERS[:950]])
    commands = [[b"CLUSTER", b"COUNTKEYSINSLOT", b"0"]]
    [(_, first_slice)] = machine.apply(CommittedBatch(2, NOON, [[b"SCAN", b"0", b"COUNT", b"100"]]))
    others = {b"{tag}" + number for number in NUMBERS[:950]} - set(first_slice)
    write(machine, *[[b"PEXPIRE", key, b"1"] for key in sorted(others)])
    assert turn(machine, commands) == []
    assert [machine.read([(0, commands[0])], NOON, NOON + 1) for _ in range(2)] == [None, None]


def test_a_long_read_ends_although_other_clients_send_the_same_command(machine: KeyspaceMachine) -> None:
    commands = [[b"LRANGE", b"list", b"0", b"-1"] for _ in range(UNIFORM_MIN)]
    *_, last = [turn(machine, commands) for _ in range(10)]
    assert encode_all(last, RESP3) == encode(NUMBERS, RESP3)


def test_the_outcome_of_a_script_says_on_request_which_keys_it_has_read(machine: KeyspaceMachine) -> None:
    """Client-side caching asks this."""
    reader = [b"EVAL", b"return redis.call('LLEN', KEYS[1])", b"1", b"list"]
    commands = [*[reader] * UNIFORM_MIN, [b"EVAL", b"return 7", b"1", b"list"]]
    assert machine.apply(CommittedBatch(2, NOON, commands)) == [*[1000] * UNIFORM_MIN, 7]
    checksum = machine.checksum([1000], 0)
    machine.want_effects(KEY_READS)
    read = Observations()
    read.read([b"list"], 0)
    expected = [*[Observed(1000, read)] * UNIFORM_MIN, 7]
    assert (
        machine.apply(CommittedBatch(3, NOON, commands, [], [(0, 0, args) for args in commands]))
        == expected * 2
    )
    assert machine.checksum([Observed(1000, read)], 0) == checksum
    machine.commit({})
    assert turn(machine, commands) == expected


def test_reads_between_the_writes_of_an_entry_share_a_limit(machine: KeyspaceMachine) -> None:
    count = ENTRY_READ_BYTES_MAX // READ_ELEMENT_BYTES // len(NUMBERS) + 2
    *_, last = machine.apply(
        CommittedBatch(2, NOON, [], [], [(0, 0, [b"LRANGE", b"list", b"0", b"-1"])] * count)
    )
    assert str(last).startswith("BUSY the reads in this pipeline are too long together")


def test_a_read_whose_last_outcome_was_dropped_begins_anew(machine: KeyspaceMachine) -> None:
    """The replica drops a turn if one of its reads needs a log entry."""
    write(machine, *[[b"SET", b"{tag}" + number, b"v"] for number in NUMBERS[:150]])
    commands = [[b"CLUSTER", b"COUNTKEYSINSLOT", b"%d" % slot_of(b"tag")]]
    assert [turn(machine, commands) for _ in range(4)] == [[], [150], [], [150]]


@pytest.mark.interpreted
@pytest.mark.parametrize(("rule", "outcome"), [(b"+@long", InWorker), (b"-@long", ReplyError)])
def test_the_acl_rule_for_long_commands_holds_for_later_slices(
    machine: KeyspaceMachine, monkeypatch: pytest.MonkeyPatch, rule: bytes, outcome: type
) -> None:
    machine.use_level(3)
    write(machine, *[[b"SET", b"{tag}%d" % number, b"v"] for number in range(900)])
    for name in [name for name in vars(budget) if name.endswith(("READ_WORK_MAX", "TRY_WORK_MAX"))]:
        monkeypatch.setattr(budget, name, 800)
    write(machine, [b"ACL", b"SETUSER", b"u", b"on ~* &* +@all", rule])
    commands = [[b"AS", b"u", b"CLUSTER", b"GETKEYSINSLOT", b"%d" % slot_of(b"tag"), b"1000"]]
    assert not turn(machine, commands)
    while not (replies := turn(machine, commands)):
        pass
    assert isinstance(replies[0], outcome)
