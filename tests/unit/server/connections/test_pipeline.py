"""The waiting requests of a client, and how they become bundles."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.engine.acl.rules import User, changed
from respraft.engine.command_stats import Meter
from respraft.replica.bundle import Bundle
from respraft.resp.requests import RequestLimits, RequestParser
from respraft.server.commands.table import COMMANDS
from respraft.server.connections.pipeline import (
    BUNDLE_COMMANDS_START,
    PARSE_STEPS_MAX,
    PIECE_BYTES,
    QUEUED_BYTES_MAX,
    RequestQueue,
)
from tests.unit.server.commands.fakes import FakeClient, make_accounts

SMALL = [b"SET", b"key", b"value"]
LARGE = [b"SET", b"key", bytes(QUEUED_BYTES_MAX)]
READ = [b"GET", b"key"]
LOCAL = [b"CLIENT", b"ID"]

CLIENT = FakeClient(1)

GET = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n"
"""A command as client libraries write it."""

BUNDLE_COMMANDS_MAX = 1000


def make_queue() -> RequestQueue:
    limits = RequestLimits(
        arguments_max=1 << 20, bulk_bytes_max=1 << 20, inline_bytes_max=1 << 16, header_bytes_max=1 << 16
    )
    return RequestQueue(COMMANDS, RequestParser(limits), BUNDLE_COMMANDS_MAX, Meter())


@given(st.lists(st.sampled_from([SMALL, LARGE, READ, LOCAL]), min_size=1, max_size=80), st.integers(0, 100))
def test_bundles_contain_all_commands_in_order_and_all_bytes(
    commands: list[list[bytes]], headers: int
) -> None:
    queue = make_queue()
    sent = sum(len(word) for command in commands for word in command) + headers * len(commands)
    queue.add(list(commands), sent)
    passed: list[list[bytes]] = []
    counted = start = 0
    while start < len(commands):
        bundle, _ = queue.next_bundle(CLIENT, start, alone=False)
        if isinstance(bundle, Bundle):
            assert bundle.count <= BUNDLE_COMMANDS_START
            counted += bundle.request_bytes
            together = list(bundle.writes)
            for place, (writes_before, read) in enumerate(bundle.reads):
                together.insert(writes_before + place, read)
            passed += together
        else:
            passed.append(LOCAL)
        start = len(passed)
    local_bytes = queue.bytes
    queue.drop(start)
    assert passed == commands
    assert counted + local_bytes == sent
    assert queue.bytes == 0


def test_a_bundle_alone_is_one_command() -> None:
    queue = make_queue()
    queue.add([SMALL, READ], 40)
    bundle, _ = queue.next_bundle(CLIENT, 0, alone=True)
    assert isinstance(bundle, Bundle)
    assert (bundle.writes, bundle.reads) == ([SMALL], [])


@pytest.mark.parametrize(
    ("command", "writes", "reads"),
    [(SMALL, [SMALL] * 10, []), (READ, [], [(0, READ)] * 10)],
)
def test_uniform_commands_are_one_bundle(
    command: list[bytes], writes: list[list[bytes]], reads: list[tuple[int, list[bytes]]]
) -> None:
    queue = make_queue()
    queue.add([command] * 10 + [SMALL, READ], 1200)
    bundle, count = queue.next_bundle(CLIENT, 0, alone=False)
    assert isinstance(bundle, Bundle)
    assert count == 12
    queue.add([command] * 10, 1000)
    bundle, count = queue.next_bundle(CLIENT, 12, alone=False)
    assert isinstance(bundle, Bundle)
    assert (bundle.writes, bundle.reads, bundle.request_bytes, count) == (writes, reads, 1000, 10)


@pytest.mark.parametrize("denied", [1, 5, 9])
def test_each_command_of_a_series_is_admitted_with_its_own_keys(denied: int) -> None:
    queue, client = make_queue(), FakeClient(1)
    client.user = changed(User(b"default"), [b"on", b"+@all", b"~key"], known_only=True)
    queue.check = make_accounts().check_for(client)
    queue.add([[b"SET", b"other", b"value"] if place == denied else SMALL for place in range(10)], 1000)
    assert queue.next_bundle(client, 0, alone=False)[1] == denied
    assert str(queue.next_bundle(client, denied, alone=False)[0]).startswith("NOPERM")


def test_the_subcommands_of_a_pipeline_are_checked_one_by_one() -> None:
    queue = make_queue()
    queue.add([b"MEMORY USAGE a".split()] * 9 + [b"MEMORY NOSUCH a".split()], 1000)
    assert queue.next_bundle(CLIENT, 0, alone=False)[1] == 9


@pytest.mark.parametrize("line", ["BLPOP a 0", "EVALSHA a 0", "CLIENT ID", "NOSUCH a", "GET a b", "MULTI"])
def test_what_needs_a_look_of_its_own_is_not_taken_with_others(line: str) -> None:
    queue = make_queue()
    queue.add([line.encode().split()] * 10, 1000)
    assert queue.next_bundle(CLIENT, 0, alone=False)[1] == (10 if "EVALSHA" in line else 1)


def reserved_bundles(queue, passed=0):
    """Take all bundles. Return the size and the barrier of each."""
    bundles = []
    while queue.commands:
        bundle, count = queue.next_reserved(CLIENT, 0, passed, alone=False)
        bundles.append((count, bundle.barrier))
        queue.drop(count)
    return bundles


def arrive(queue, commands, barrier):
    queue.add(commands, 10)
    if queue.has_new_reads():
        queue.reserve(barrier)


@pytest.mark.parametrize(
    ("passed", "bundles"), [(0, [(3, 4), (1, 6), (1, 7), (1, 0)]), (6, [(4, 6), (1, 7), (1, 0)])]
)
def test_a_read_does_not_wait_for_the_barrier_of_a_later_one(passed, bundles):
    queue = make_queue()
    for count, barrier in ((2, 4), (1, 4), (1, 6), (1, 7)):
        arrive(queue, [READ] * count, barrier)
    assert not queue.has_new_reads()
    queue.add([READ], 10)
    assert reserved_bundles(queue, passed) == bundles


def test_reads_are_not_divided_from_a_waiting_write():
    queue = make_queue()
    for barrier, command in enumerate((READ, [b"SET", b"k", b"v"], READ), 1):
        arrive(queue, [command], barrier)
    assert reserved_bundles(queue) == [(3, 0)]


@pytest.mark.parametrize("line", ["XREAD BLOCK 0 STREAMS s $", "WAIT 1 0", "EVAL x 0", "NOPE"])
def test_no_barrier_is_reserved_behind_a_command_that_may_wait(line):
    queue = make_queue()
    queue.add([line.encode().split(), READ], 10)
    assert not queue.has_new_reads()


def test_small_inputs_are_parsed_at_once_and_large_ones_when_needed() -> None:
    queue = make_queue()
    queue.receive(GET * 10)
    assert (len(queue.commands), queue.input_bytes) == (10, 0)
    queue.receive(GET * 100_000)
    assert (len(queue.commands), queue.input_bytes) == (10, 100_000 * len(GET))
    queue.fill()
    assert BUNDLE_COMMANDS_MAX <= len(queue.commands) < 2 * BUNDLE_COMMANDS_MAX
    assert queue.full


def test_commands_stay_in_order_however_the_bytes_are_split() -> None:
    queue = make_queue()
    sent = [b"%d" % number * (number % 50) for number in range(20_000)]
    data = b"".join(b"*2\r\n$4\r\nECHO\r\n$%d\r\n%b\r\n" % (len(word), word) for word in sent)
    for start in range(0, len(data), 250_000):
        queue.receive(data[start : start + 250_000])
    received = []
    while not queue.empty:
        queue.fill()
        received += [command[1] for command in queue.commands]
        queue.drop(len(queue.commands))
    assert received == sent
    assert queue.memory_bytes == 0


def test_input_without_commands_is_parsed_in_limited_steps() -> None:
    queue = make_queue()
    queue.receive(b" \n" * 100_000)
    steps = []
    while not queue.empty:
        steps.append(queue.fill())
    assert sum(steps) >= 100_000
    assert max(steps) <= PARSE_STEPS_MAX + PIECE_BYTES


def test_empty_commands_cost_next_to_nothing() -> None:
    for nothing in (b"*0\r\n", b"*-1\r\n", b"\r\n", b"\n"):
        queue = make_queue()
        queue.receive(nothing * 100_000)
        steps = 0
        while not queue.empty:
            steps += queue.fill()
        assert steps < 100_000 // 3


def test_large_values_fill_a_bundle_too() -> None:
    queue = make_queue()
    queue.receive(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n%b\r\n" % bytes(100_000) * 20)
    queue.fill()
    assert len(queue.commands) == 20
