"""A node whose disk is nearly full keeps the whole cluster from adding data, and not from deleting it."""

import redis

from tests.integration.cluster import ClusterFactory
from tests.integration.commands import address, respraft
from tests.integration.eventually import eventually


def test_all_nodes_refuse_data_while_one_has_little_room(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster().start()
    with cluster.client(3) as client:
        client.set("old", "x")
        cluster.stop(1)
        cluster.configure(1, storage={"free_bytes_min": 1 << 40, "free_bytes_warn": 1 << 40})
        cluster.start(1)

        def is_refused() -> bool:
            try:
                client.set("new", "x")
            except redis.exceptions.OutOfMemoryError as error:
                return "the disk of node 1 is nearly full" in str(error)
            return False

        eventually(is_refused)
        assert client.get("old") == b"x"
        assert client.delete("old")
        assert "is nearly full" in cluster.log_text(1)
        advice = respraft("status", address(cluster, 2)).stdout
        assert "refuses commands that add data, because the disk of node 1" in " ".join(advice.split())
        cluster.kill(1)
        eventually(
            lambda: "the full disk of node 1 no longer counts" in cluster.log_text(2) + cluster.log_text(3)
        )
        eventually(lambda: not is_refused())
        cluster.start(1)
        eventually(is_refused)
        cluster.stop(1)
        cluster.configure(1, storage={})
        cluster.start(1)
        eventually(lambda: not is_refused(), timeout_s=90)
