"""Real nodes free the space of deleted data by themselves."""

import random

from respraft.status.node_status import size_of
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually

MIB = 1 << 20


def test_deleted_data_leaves_the_whole_data_directory_also_across_a_crash(cluster: Cluster) -> None:
    def sizes() -> list[int]:
        return [size_of(node.data) for node in cluster.nodes.values()]

    draw = random.Random(0)
    with cluster.client(cluster.leader()) as client:
        client.mset({"stays": "here", "string": draw.randbytes(2 * MIB)})
        client.hset("hash", mapping={str(number): draw.randbytes(2000) for number in range(1000)})
        client.rpush("list", *[draw.randbytes(1000) for _ in range(2000)])
        for node_id in cluster.nodes:
            with cluster.client(node_id) as each:
                assert each.llen("list") == 2000 and each.save()
        assert all(size_of(node.data / "state") > 5 * MIB for node in cluster.nodes.values())
        client.pexpire("string", 1)
        client.delete("hash")
        client.ltrim("list", 0, 0)
    follower = cluster.followers()[0]
    cluster.kill(follower)
    cluster.start(follower)
    eventually(lambda: max(sizes()) < 2 * MIB, 180, what="the space is free")
    with cluster.client(follower) as client:
        assert (client.get("stays"), client.llen("list"), client.dbsize()) == (b"here", 1, 2)
