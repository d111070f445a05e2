"""A node whose disk is nearly full keeps the whole cluster from adding data, and not from deleting it."""

import pytest
import redis

from respraft.status.pins import free_bytes_of
from tests.integration.cluster import ClusterFactory
from tests.integration.commands import address, respraft
from tests.integration.eventually import eventually
from tests.integration.proxy.harness import ProxyProcess, addresses_of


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


def test_behind_a_proxy_a_script_takes_jobs_until_half_the_reserve_is_gone(make_cluster, tmp_path) -> None:
    cluster = make_cluster(nodes=1).start()
    take = "return redis.call('ZADD', 'active', 1, redis.call('LPOP', 'waiting'))"

    def reserve(times: float, logged: str) -> None:
        least = min(int(times * free_bytes_of(tmp_path)), 1 << 40)
        cluster.stop(1)
        cluster.configure(1, storage={"free_bytes_min": least, "free_bytes_warn": least})
        cluster.start(1)
        eventually(lambda: logged in cluster.log_text(1))

    def is_refused(script: str) -> bool:
        return "nearly full" in str(client.pipeline(False).eval(script, 0).execute(raise_on_error=False)[0])

    if free_bytes_of(tmp_path) > 1 << 38:
        pytest.skip("the disk has more room than storage.free_bytes_min can ask for")
    with ProxyProcess(addresses_of(cluster, 1), "--timeout", 90) as proxy, proxy.client() as client:
        client.rpush("waiting", "a", "b")
        reserve(1.5, "is nearly full")
        eventually(lambda: is_refused("redis.call('SET', 'probe', 1)"))
        with pytest.raises(redis.exceptions.ExecAbortError, match="OOM command not allowed"):
            client.pipeline().delete("waiting").rpush("waiting", "c").execute()
        assert client.eval(take, 0) == 1
        reserve(4, "also refuses scripts")
        eventually(lambda: is_refused("redis.call('DEL', 'probe') redis.call('SET', 'probe', 1)"))
        assert is_refused(take)
        assert client.pipeline().lpop("waiting").zpopmin("active").execute()[0] == b"b"
