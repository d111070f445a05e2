"""A consistency check reads the state in parts, and pins its files only for one of them."""

import asyncio
import os
from concurrent.futures import Future
from functools import partial

import pytest

from respraft.services.integrity.consistency_check import (
    PINNED_BYTES_MIN,
    ROW_WEIGHT,
    ROWS_AT_ONCE,
    ConsistencyCheck,
    Digests,
    is_outrun,
    pins_much,
)
from respraft.status import metrics
from respraft.storage.state import RocksStateStore
from respraft.storage.state_interface import StoreSize
from tests.unit.replica.cluster import Cluster
from tests.unit.services.integrity.test_replaced_state import Standin

ROWS = {b"%04d" % number: b"x" for number in range(3 * ROWS_AT_ONCE + 1)}
GIB = 1 << 30


def scan(rows, low):
    begun = Future()
    begun.set_result(iter(sorted(row for row in rows.items() if row[0] >= low)))
    return begun


async def check(tmp_path, changes, *, fails_over=False, of_first=None):
    """Run one check in small parts, between writes. Node 3 has `changes`. Return the wrong nodes."""
    cluster, checks = Cluster(), {}
    cluster.ask(1, "SET key value")
    for node in cluster.live():
        own = {1: of_first, 3: changes}.get(node.id) or {}
        rows = {key: value for key, value in (ROWS | own).items() if value}
        checks[node.id] = ConsistencyCheck(
            Standin(node, tmp_path),
            send=lambda peer, data, sender=node.id: checks[peer].on_bus_message(sender, data),
            scan=partial(scan, rows),
            part_weight=1,
        )
    cluster.leader().replica.snapshots.propose_comparison()
    for part in range(5):
        cluster.ask(1, "INCR counter")
        cluster.advance(50)
        while any(each._digests.pending for each in checks.values()):  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        if fails_over and part == 1:
            successor = cluster.followers()[0]
            cluster.leader().core.transfer_leadership(successor.id)
            cluster.until(lambda node=successor: node.core.leader == node.id)
        for each in checks.values():
            each._begin_if_due()
    return [node.id for node in cluster.live() if node.replica.snapshots.state_is_wrong]


@pytest.mark.parametrize("fails_over", [False, True])
def test_a_check_in_parts_counts_once_on_each_node(tmp_path, fails_over):
    before = metrics.STATES_SAME._value.get()
    assert asyncio.run(check(tmp_path, {}, fails_over=fails_over)) == []
    assert metrics.STATES_SAME._value.get() == before + 3


@pytest.mark.parametrize(
    "changes",
    [{b"0000": b"y"}, {b"0255": None}, {b"0255+": b"x"}, {b"0256": b"y"}, {b"0768": None}, {b"z": b"x"}],
)
def test_a_difference_is_found_in_each_part_and_between_them(tmp_path, changes):
    before = metrics.STATES_SAME._value.get()
    assert asyncio.run(check(tmp_path, changes)) == [3]
    assert metrics.STATES_SAME._value.get() == before


def test_two_nodes_that_are_wrong_in_different_parts_leave_no_majority(tmp_path, caplog):
    assert asyncio.run(check(tmp_path, {b"0000": b"y"}, of_first={b"0700": b"y"})) == []
    assert "no majority has the same" in caplog.text


def test_a_part_that_hurries_frees_deleted_files_and_has_the_same_digest(tmp_path):
    store = RocksStateStore(tmp_path, write_buffer_bytes=64 << 20, block_cache_bytes=1 << 20)
    store.write({key: os.urandom(PINNED_BYTES_MIN // 700) for key in ROWS})
    store.flush()

    async def run():
        results = asyncio.Queue()
        digests = Digests(
            asyncio.get_running_loop(), lambda *result: results.put_nowait(result), 10**7, 2 << 20
        )
        digests.begin(1, store.begin_scan())
        digests.begin(2, store.begin_scan())  # The leader is ahead, so the first part hurries.
        first = await results.get()
        assert not pins_much(store.size(), GIB)
        store.write({}, [(b"0", b"1")])
        store.flush()
        assert store.reclaimer.reclaim(0)
        assert pins_much(store.size(), GIB)
        digests.hurry()
        assert (await results.get())[1:] == first[1:]
        assert store.size().pinned_bytes == 0

    asyncio.run(run())
    store.close()


def test_much_follows_from_the_state_and_the_free_space():
    size = StoreSize(file_bytes=100 * GIB, pinned_bytes=GIB)
    assert not pins_much(size, 100 * GIB)
    assert pins_much(size, 5 * GIB)


def test_a_check_speeds_up_only_for_rows_that_were_added_since_it_began():
    first = StoreSize(rows=GIB // ROW_WEIGHT, file_bytes=GIB)
    busy = first._replace(written_bytes=10 * GIB)
    assert not is_outrun(first, busy, 2 * GIB)
    assert is_outrun(first, busy, 3 * GIB)
    assert not is_outrun(first, first, 3 * GIB), "the files are compressed"
