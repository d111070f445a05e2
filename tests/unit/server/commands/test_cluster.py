"""The ids of CLUSTER."""

import re
from dataclasses import replace

from tests.unit.server.commands.fakes import STATUS, FakeServer


def test_all_nodes_of_a_cluster_and_no_others_have_the_same_shard_id() -> None:
    nodes = [FakeServer(status=replace(STATUS, node_id=each)) for each in (1, 2, 3)]
    (shard,) = {node.run(b"CLUSTER MYSHARDID") for node in nodes}
    assert re.fullmatch(rb"[0-9a-f]{40}", shard)
    assert shard not in [node.run(b"CLUSTER MYID") for node in nodes]
    assert shard != FakeServer(status=replace(STATUS, cluster_id="other")).run(b"CLUSTER MYSHARDID")
