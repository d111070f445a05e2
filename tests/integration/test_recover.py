"""The majority is lost for ever: a survivor becomes a cluster of its own."""

import shutil
import subprocess

from tests.integration.cluster import Cluster
from tests.integration.commands import typing
from tests.integration.eventually import eventually


def recover(cluster: Cluster, node_id: int, answer: str, **options: bool) -> subprocess.CompletedProcess[str]:
    config = cluster.nodes[node_id].directory / "respraft.toml"
    return typing(answer, "recover", "--config", config, **options)


def test_a_survivor_goes_on_alone_and_the_others_cannot_come_back(cluster: Cluster) -> None:
    with cluster.client(1) as client:
        for number in range(100):
            client.set(f"key:{number}", number)
    for node_id in cluster.nodes:
        cluster.kill(node_id)
    shutil.rmtree(cluster.nodes[3].data)

    asked = recover(cluster, 1, "no\n")
    assert asked.returncode == 1
    assert "The other members are: 2, 3." in asked.stdout
    assert "Nothing was changed" in asked.stderr
    piped = recover(cluster, 1, "test\n", on_terminal=False)
    assert (piped.returncode, "add --yes" in piped.stderr) == (1, True)
    done = recover(cluster, 1, "test\n")
    assert (done.returncode, "respraft:" in done.stderr) == (0, False)
    cluster.start(1)
    with cluster.client(1) as client:
        assert client.mget([f"key:{number}" for number in range(100)]) == [b"%d" % n for n in range(100)]
        assert client.set("after", "x")

    cluster.launch(2)
    eventually(lambda: "another cluster with the same name" in cluster.log_text(2))
    assert len(cluster.status(1)["members"]) == 1
    cluster.kill(2)

    newcomer = cluster.newcomer(4)
    with cluster.client(4) as client:
        member = f"127.0.0.1:{cluster.nodes[1].client_port}"
        assert client.execute_command("RAFT.CLUSTER", "JOIN", member) == b"OK"
        assert client.get("after") == b"x"
    assert newcomer.alive
    cluster.stop(1)
    assert recover(cluster, 1, "no\n").returncode != 0
