"""The Spring Boot application of examples/clients/java, behind the proxy."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final
from urllib import request

from tests.compat.applications.languages import java
from tests.compat.applications.trial import Trial
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.proxy.harness import ProxyProcess, addresses_of

pytestmark = java.NEEDS_JAVA

ROUNDS: Final = 10
PATIENCE_S: Final = 180.0


def test_sessions_cache_and_lock_survive_the_death_of_the_node_in_use(trial: Trial, tmp_path: Path) -> None:
    command, cluster = java.sample(tmp_path), trial.cluster.wait_for_features()
    (port,) = free_ports(1)
    browser = request.build_opener(request.ProxyHandler({}), request.HTTPCookieProcessor())

    def ask(method: str, path: str) -> int:
        page = request.Request(f"http://{LOOPBACK}:{port}{path}", method=method)
        with browser.open(page, timeout=PATIENCE_S) as response:
            return int(response.read())

    with ProxyProcess(addresses_of(cluster)) as proxy, proxy.client() as client, ThreadPoolExecutor() as pool:
        proxy.wait_usable(len(cluster.nodes))
        url = f"--spring.data.redis.url=redis://{LOOPBACK}:{proxy.port}"
        trial.start(*command, url, f"--server.address={LOOPBACK}", f"--server.port={port}")
        eventually(lambda: trial.all_run() and "Started Shop" in trial.output(), PATIENCE_S, what="the start")
        for count in range(1, ROUNDS + 1):
            assert ask("GET", "/visits") == count
            sales = [pool.submit(ask, "POST", "/sales/tea") for _ in range(2)]
            if count == ROUNDS // 2:
                cluster.kill(proxy.node_in_use(cluster))
            assert {each.result() for each in sales} == {2 * count - 1, 2 * count}
            assert not client.exists("sales::tea", "locks:tea")
            assert ask("GET", "/sales/tea") == 2 * count
            assert client.exists("sales::tea")
        assert len(client.keys("spring:session:sessions:*")) == 1
