"""What a node concludes from the digests that it gets, in any order and from faulty nodes."""

import asyncio
import logging
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any, cast

import msgspec
import pytest

from respraft import version as build
from respraft.services.integrity.consistency_check import KEPT, UNREADABLE, ConsistencyCheck, Digest
from tests.unit.replica.cluster import Cluster
from tests.unit.services.integrity.test_replaced_state import Standin

RIGHT = b"r" * 16
WRONG = b"w" * 16


def notice(index: int, digest: bytes, version: str = build.VERSION) -> bytes:
    return msgspec.msgpack.encode(Digest(version, index, digest))


@pytest.fixture
def comparing(tmp_path: Path) -> Iterator[ConsistencyCheck]:
    """Return that of node 1. Nodes 2 and 3 are connected."""

    async def create() -> ConsistencyCheck:
        node = cast(Any, Standin(Cluster().nodes[1], tmp_path))
        return ConsistencyCheck(node, send=lambda _peer, _notice: None, scan=lambda _: Future())

    comparing = asyncio.run(create())
    for peer in (2, 3):
        comparing.link_up(peer)
    yield comparing
    asyncio.run(comparing.stop())


def test_a_digest_may_arrive_before_this_node_has_its_own(
    comparing: ConsistencyCheck, caplog: pytest.LogCaptureFixture
) -> None:
    comparing.on_bus_message(2, notice(7, WRONG))
    comparing.on_bus_message(3, notice(7, RIGHT))
    comparing._computed(7, RIGHT)
    assert "the data of node 2 differs from that of the majority after entry 7" in caplog.text


def test_false_indexes_of_a_node_do_not_hide_differences(
    comparing: ConsistencyCheck, caplog: pytest.LogCaptureFixture
) -> None:
    for ahead in range(10 * KEPT):
        comparing.on_bus_message(2, notice((1 << 62) - ahead, WRONG))
    comparing._computed(7, RIGHT)
    comparing.on_bus_message(3, notice(7, RIGHT))
    assert not caplog.records
    comparing.on_bus_message(2, notice(7, WRONG))
    assert "the data of node 2 differs" in caplog.text
    assert sum(map(len, comparing._early.values())) <= KEPT


@pytest.mark.parametrize(
    "data",
    [b"\x00", notice(7, bytes(17)), notice(1 << 63, RIGHT), notice(-1, RIGHT), notice(7, RIGHT, "0" * 1000)],
)
def test_a_digest_that_no_node_sends_is_refused(comparing: ConsistencyCheck, data: bytes) -> None:
    with pytest.raises(ValueError, match="Expected"):
        comparing.on_bus_message(2, data)


def test_a_comparison_that_one_node_leaves_out_is_no_alarm(
    comparing: ConsistencyCheck, caplog: pytest.LogCaptureFixture
) -> None:
    comparing._computed(7, RIGHT)
    comparing.on_bus_message(2, notice(7, WRONG))
    comparing._computed(8, RIGHT)  # Node 3 was still busy with an earlier state.
    comparing.on_bus_message(2, notice(8, WRONG))
    comparing.on_bus_message(3, notice(8, RIGHT))
    for index in range(9, 9 + KEPT):
        comparing._computed(index, RIGHT)
    assert [record.levelno for record in caplog.records] == [logging.ERROR]
    assert "the data of node 2 differs from that of the majority after entry 8" in caplog.text
    assert not comparing.undecided


def test_without_the_digest_of_a_stopped_node_there_may_be_no_majority(
    comparing: ConsistencyCheck, caplog: pytest.LogCaptureFixture
) -> None:
    comparing.link_down(3)
    comparing._computed(7, RIGHT)
    comparing.on_bus_message(2, notice(7, WRONG))
    comparing._computed(8, RIGHT)
    assert comparing.undecided
    assert "no majority has the same" in caplog.text


def test_differences_are_reported_if_a_node_never_compares(
    comparing: ConsistencyCheck, caplog: pytest.LogCaptureFixture
) -> None:
    for index in range(7, 7 + KEPT + 1):
        assert not caplog.records
        comparing._computed(index, RIGHT)
        comparing.on_bus_message(2, notice(index, WRONG))
    assert comparing.undecided
    assert "no majority has the same" in caplog.text


def test_a_node_whose_disk_fails_is_not_said_to_have_other_data(comparing, caplog):
    comparing.on_bus_message(2, notice(7, UNREADABLE))
    comparing.on_bus_message(3, notice(7, RIGHT))
    comparing._computed(7, RIGHT)
    [line] = caplog.messages
    assert line.startswith("node 2 cannot read its data for the comparison after entry 7")


def own_part(comparing, began, index, digest, *, is_last):
    comparing._checks[index] = began
    comparing._computed(index, digest, b"" if is_last else b"next")


def other_parts(comparing, index, digests, *, is_last):
    for peer, digest in enumerate(digests, 2):
        comparing.on_bus_message(peer, msgspec.msgpack.encode(Digest(build.VERSION, index, digest, is_last)))


def test_only_a_whole_check_ends_the_report_of_different_data(comparing):
    def part(began, index, digests, *, is_last):
        own_part(comparing, began, index, RIGHT, is_last=is_last)
        other_parts(comparing, index, digests, is_last=is_last)
        return comparing.undecided

    part(7, 7, (WRONG, UNREADABLE), is_last=False)
    assert part(7, 8, (RIGHT, RIGHT), is_last=True)
    assert part(9, 9, (RIGHT, RIGHT), is_last=False)
    assert not part(9, 10, (RIGHT, RIGHT), is_last=True)


def test_a_node_that_is_ahead_of_the_others_learns_that_it_is_wrong(comparing, caplog):
    own_part(comparing, 7, 7, WRONG, is_last=False)
    own_part(comparing, 7, 8, RIGHT, is_last=True)
    other_parts(comparing, 7, (RIGHT, RIGHT), is_last=False)
    other_parts(comparing, 8, (RIGHT, RIGHT), is_last=True)
    assert "the data of this node differs" in caplog.text
