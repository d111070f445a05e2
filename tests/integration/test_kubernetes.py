"""The life of conf/kubernetes.yaml. Pods are numbered by their ordinal plus 1."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.integration.eventually import eventually
from tests.integration.pods import SECRETS, Pods
from tools.deployment import sharded_manifest


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[Pods]:
    with Pods(tmp_path) as made:
        yield made  # type: ignore[misc]


def ask(pods: Pods, pod: int, *words: object) -> Any:
    """Send a command that may be repeated, until it gets no error."""

    def attempt() -> list[Any] | None:
        try:
            with pods.client(pod, protocol=3, decode_responses=True) as client:
                return [client.execute_command(*words)]
        except redis.RedisError:
            return None

    return eventually(attempt, what=f"pod {pod} answers {words}")[0]


def settle(pods: Pods, *expected: int) -> dict[int, int]:
    """Wait until exactly these pods are the voters, and each has the data. Return their ids."""

    def ids() -> dict[int, int] | None:
        views = {pod: ask(pods, pod, "RAFT.STATUS") for pod in expected}
        wanted = {
            (view["node_id"], f"127.0.0.1:{pods.nodes[pod].peer_port}", True) for pod, view in views.items()
        }
        for view in views.values():
            members = {(each["id"], each["peer"], each["voter"]) for each in view["members"]}
            if view["membership"] != "settled" or members != wanted:
                return None
        return {pod: view["node_id"] for pod, view in views.items()}

    found = eventually(ids, what=f"pods {expected} are the voters")
    pods.wait_ready(*expected)
    assert [ask(pods, pod, "GET", "k") for pod in expected] == ["v"] * len(expected)
    return found


def start_empty(pods: Pods, *lost: int) -> None:
    for pod in lost:
        pods.wipe(pod)
        pods.nodes[pod].output.unlink()
        pods.launch(pod)


def wait_without_cluster(pods: Pods, *waiting: int) -> None:
    for pod in waiting:
        eventually(lambda pod=pod: "`respraft recover`" in pods.log_text(pod), what="it says why it waits")
    assert [ask(pods, pod, "RAFT.STATUS")["last_index"] for pod in waiting] == [0] * len(waiting)


def test_a_stateful_set_grows_heals_shrinks_and_recovers(pods: Pods) -> None:
    pods.start(1, 2, 3)
    ask(pods, 1, "SET", "k", "v")
    assert settle(pods, 1, 2, 3) == {1: 1, 2: 2, 3: 3}

    # The founder with the lowest id loses its volume, and then has the id that pod 4 has in its file.
    pods.kill(1)
    start_empty(pods, 1)
    assert settle(pods, 1, 2, 3) == {1: 4, 2: 2, 3: 3}
    pods.start(4, 5)
    grown = settle(pods, 1, 2, 3, 4, 5)
    assert grown[1] == 4

    # Shrink. Pod 5 is removed while it runs, and pod 4 after SIGTERM, which removes nobody.
    ask(pods, 2, "RAFT.NODE", "REMOVE", grown[5])
    eventually(lambda: ask(pods, 5, "RAFT.STATUS")["state"] == "refused", what="it knows that it is removed")
    assert pods.stop(4) == 0
    assert grown[4] in [each["id"] for each in ask(pods, 1, "RAFT.NODE", "LIST")]
    ask(pods, 2, "RAFT.NODE", "REMOVE", grown[4])
    assert settle(pods, 1, 2, 3) == {1: 4, 2: 2, 3: 3}
    assert pods.http(5, "/readyz")[0] == 503
    assert pods.stop(5) == 0

    # Grow again, with the old volumes. Pod 4 does not know yet that it was removed.
    pods.launch(4)
    pods.launch(5)
    again = settle(pods, 1, 2, 3, 4, 5)
    assert min(again[4], again[5]) > max(grown.values())
    assert list(pods.nodes[5].data.glob("node/set-aside-*/raft"))

    # All founders are empty, but other pods have the data. The operator recovers from one of them.
    pods.kill(1, 2, 3, 5)
    # If pod 4 leads, it would begin to add them until it notices that it has no quorum.
    eventually(lambda: not ask(pods, 4, "RAFT.STATUS")["leader_id"], what="it knows no leader")
    start_empty(pods, 1, 2, 3)
    wait_without_cluster(pods, 1, 2, 3)
    pods.execute(4, "touch /data/hold && rm /tmp/respraft.toml")
    assert pods.stop(4) == 0
    assert pods.stop(1) == 0
    pods.launch(1)
    eventually(lambda: "forms no new cluster" in pods.log_text(1), what="it remembers the cluster")
    pods.launch(4)
    written = pods.nodes[4].directory / "tmp/respraft.toml"
    eventually(lambda: written.exists() and written.read_text(), what="the pod runs")
    pods.execute(4, "respraft recover --yes --config /tmp/respraft.toml && rm /data/hold")
    assert settle(pods, 1, 2, 3, 4)[4] == again[4]


def test_a_held_pod_ends_on_sigterm(pods: Pods) -> None:
    pods.nodes[1].data.mkdir()
    (pods.nodes[1].data / "hold").touch()
    pods.launch(1)
    eventually((pods.nodes[1].directory / "tmp/respraft.toml").exists, what="the pod runs")
    # The first process of a container gets only signals that it handles. Without a handler, this is -15.
    assert pods.stop(1) == 0


@pytest.mark.requires_tool("helm")
def test_the_instructions_of_the_sharded_manifest_form_a_cluster(tmp_path: Path) -> None:
    manifest = sharded_manifest(2)
    [command] = re.findall(r"kubectl exec respraft-g1-0 -- (.*)", manifest.replace("\\\n#", ""))
    first, second = (Pods(tmp_path / name, manifest, name) for name in ("respraft-g1", "respraft-g2"))
    with first, second:
        for pod in (1, 2, 3):
            first.launch(pod)
            second.launch(pod)
        first.wait_ready(1, 2, 3)
        second.wait_ready(1, 2, 3)
        [probe] = set(re.findall(r"readinessProbe:\s+httpGet: {path: (/\w+)", manifest))
        assert first.http(1, probe)[0] == 503
        assert "\nrespraft_is_ready 0" in first.http(1, "/metrics")[1]
        other = f"127.0.0.1:{second.nodes[1].client_port}"
        assert "2 groups" in first.execute(1, command.replace("respraft-g2-0.respraft-g2-nodes:7001", other))
        assert first.http(1, probe)[0] == 200
        assert "\nrespraft_is_ready 1" in first.http(1, "/metrics")[1]
        port, password = first.nodes[1].client_port, SECRETS["client_password"]
        with redis.RedisCluster("127.0.0.1", port, password=password) as client:
            assert client.set("b", "first") and client.set("a", "second")
        assert (ask(first, 2, "GET", "b"), ask(second, 2, "GET", "a")) == ("first", "second")
