"""Three nodes whose data is on a slow disk, and in no cache."""

import random
import re
from pathlib import Path

import pytest

from tests.integration.certificates import Files
from tests.integration.cluster import ClusterFactory
from tests.integration.slow_disk import drop_from_page_cache, slow_disk

DELETE = "for _, key in ipairs(ARGV) do redis.call('DEL', key) end"


def pages_read(pid: int, *, by_loop: bool) -> int:
    path = Path(f"/proc/{pid}/task/{pid}/io" if by_loop else f"/proc/{pid}/io")
    return int(re.findall(r"^read_bytes: (\d+)", path.read_text(), re.MULTILINE)[0]) // 4096


@pytest.mark.requires_tool("gcc")
def test_cold_keys_cost_no_election(make_cluster: ClusterFactory, tmp_path: Path) -> None:
    files, rng = Files(tmp_path), random.Random(1)  # Keepalives must also pass the buffers of TLS.
    settings = {"peer": {"tls": "required"}, "raft": {"election_timeout_ms": 1500}}
    cluster = make_cluster(settings={**files.settings("optional"), **settings}).start()
    values = {f"key:{number}": rng.randbytes(4000) for number in range(3000)}
    keys = list(values)
    with cluster.client(1) as client:
        client.mset(values)
    for node_id, node in cluster.nodes.items():
        with cluster.client(node_id) as client:
            assert client.dbsize() == len(keys)
        node.environment = slow_disk(tmp_path, read_ms=5, sync_ms=0)
    for node_id in cluster.nodes:
        cluster.stop(node_id)
    leader = cluster.start().leader()
    term, pids = cluster.status(leader)["term"], list(map(cluster.pid, cluster.nodes))

    for node in cluster.nodes.values():
        drop_from_page_cache(node.data)
    before = [pages_read(pid, by_loop=True) for pid in pids]
    with cluster.client(leader) as client:
        assert client.delete(*keys[:600]) == 600
    for node_id in cluster.nodes:
        with cluster.client(node_id) as client:
            assert client.mget(keys[600:1200]) == [values[key] for key in keys[600:1200]]
    if pages_read(pids[0], by_loop=False) < 1000:
        pytest.skip("the temporary directory is not on a disk")
    assert all(pages_read(pid, by_loop=True) - was < 400 for pid, was in zip(pids, before, strict=True))

    drop_from_page_cache(cluster.nodes[leader].data)
    for node_id in cluster.others(leader):  # They are quick, and so they would miss the heartbeats.
        for path in cluster.nodes[node_id].data.glob("state/*/*.sst"):
            path.read_bytes()
    with cluster.client(leader) as client:
        client.eval(DELETE, 0, *keys[2100:])
        assert client.dbsize() == 1500
    assert cluster.status(leader)["term"] == term
