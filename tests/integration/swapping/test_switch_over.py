"""When clients switch between Redis and a cluster, nothing is lost without a word."""

import signal
from pathlib import Path

import pytest
import redis

from tests.integration.cluster import Cluster
from tests.integration.commands import address, respraft
from tests.integration.proxy.harness import ProxyProcess
from tests.integration.redis import redis_server
from tests.integration.test_exact_import import AT_ONCE, importing, url

pytestmark = pytest.mark.requires_tool("redis-server")


def test_replicaof_no_one_is_refused_everywhere_until_the_import_has_ended(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    place = address(shared_cluster, 1)
    with redis_server(tmp_path, *AT_ONCE) as source, ProxyProcess([place]) as proxy:
        with importing(url(source), place) as process:
            try:
                assert any("Up to date" in line for line in process.stdout)
                for client in (proxy.client(), *map(shared_cluster.client, shared_cluster.nodes)):
                    with client:
                        with pytest.raises(redis.ResponseError, match="an import is running"):
                            client.replicaof("NO", "ONE")
                        with pytest.raises(redis.ResponseError, match="an import is running"):
                            client.pipeline().slaveof().execute()
            finally:
                process.send_signal(signal.SIGINT)
                process.communicate()
        with shared_cluster.client(2) as client:
            assert process.returncode == 0 and client.slaveof()


def test_a_repeated_import_of_a_file_warns_of_the_keys_that_stay(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    with redis_server(tmp_path) as source, shared_cluster.client(1) as client:
        client.flushall()
        source.set("job", 1)
        source.save()
    words = "import", tmp_path / "dump.rdb", address(shared_cluster, 1)
    assert "already has" not in respraft(*words).stderr
    assert "already has 1 key." in respraft(*words).stderr
