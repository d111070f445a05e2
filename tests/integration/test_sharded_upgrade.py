"""A sharded cluster of the release before is upgraded under load, in the middle of a rebalance."""

from collections import Counter
from contextlib import suppress

import msgspec
import pytest

from respraft.cli.shard.groups import describe
from respraft.compat import FEATURE_LEVEL
from respraft.keyspace.shard_map import SLOTS, Plan, SlotRange
from respraft.net.client import Connection, Server, ServerError, ServerFailed
from tests.integration.cluster import PATIENT, REPOSITORY, Cluster
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK
from tests.integration.releases import previous_code
from tests.integration.test_resharding import working

KEYS = 50
HOUR_MS = 3_600_000
PLAN = Plan(tuple(SlotRange(first, first + 127, 2) for first in range(0, SLOTS, 256)))


@pytest.mark.slow
def test_groups_are_upgraded_while_clients_write_and_slots_move(tmp_path):
    def server(number, node_id):
        return Server(host=LOOPBACK, port=groups.port(number, node_id))

    def ask_owner(*command):
        for node in (server(1, 1), server(2, 1), server(1, 2)):
            with suppress(ServerFailed), Connection(node) as connection:
                if not isinstance(reply := connection.ask(command), ServerError):
                    return [reply]
        return None

    def count(call):
        key = f"count:{call % KEYS}"
        counts[key] += 1
        assert eventually(lambda: ask_owner("RAFT.ONCE", "test", call, "INCR", key)) == [counts[key]]

    def shard(*args):
        eventually(lambda: ask_source("RAFT.SHARD", *args))

    def ask_source(*command):
        with Connection(server(1, 1)) as connection:
            return not isinstance(connection.ask(command), ServerError)

    def left():
        return describe(server(1, 1)).map.plan.count_slots()

    def move_some():
        """Let the plan advance. The pause keeps some of it for later, and ends no move that has begun."""
        before, written = left(), counts.total()
        shard("PAUSE", 0)
        eventually(lambda: left() < before)
        shard("PAUSE", HOUR_MS)
        eventually(lambda: counts.total() > written + 1)

    def upgrade(number, node_id):
        assert groups[number].stop(node_id) == 0
        groups[number].nodes[node_id].code = REPOSITORY
        groups[number].start(node_id)

    old, counts = previous_code(tmp_path), Counter()
    with Sharded(tmp_path, nodes=1) as groups:
        groups.groups[1] = Cluster(tmp_path / "two", nodes=2, settings=PATIENT)
        for node in (*groups[1].nodes.values(), groups[2].nodes[1]):
            node.code = old
        groups.start().create("0-16383", "none")
        with working(count):
            eventually(lambda: len(counts) == KEYS)
            shard("PLAN", msgspec.json.encode(PLAN))
            move_some()
            upgrade(1, 1)
            eventually(lambda: groups[1].leader() == 1 or ask_source("RAFT.TRANSFER_LEADER", 1))
            move_some()  # From a new leader to an old group.
            shard("PAUSE", 0)
            upgrade(2, 1)
            upgrade(1, 2)
            eventually(lambda: not left() and describe(server(1, 1)).map.move is None)
        assert [groups[number].status(1)["feature_level"] for number in (1, 2)] == [FEATURE_LEVEL] * 2
        assert describe(server(2, 1)).map.count_slots(2) == SLOTS // 2
        assert {key: int(ask_owner("GET", key)[0]) for key in counts} == counts
