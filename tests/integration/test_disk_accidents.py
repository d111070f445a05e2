"""Real nodes on what is left after a power failure, a deleted log, a rollback or a cloned volume."""

import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

import respraft
from examples.counter import Counter
from respraft.exit_codes import EXIT_WRONG
from respraft.raft.message import KIND_NORMAL, Entry
from respraft.storage.log import open_log
from tests.integration import commands
from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.unit.storage.test_damage import wal, write_mark
from tests.unit.storage.test_log_tail import PAGE, noise, overwrite


def tear(data: Path, lost_pages: tuple[int, ...]) -> None:
    """Add a write of five pages to the log of a stopped node, torn by a power failure during its sync."""
    image = data.with_name("image")
    with closing(open_log(data, 0, "")) as log:
        # RocksDB deletes the files of the previous process in the background.
        eventually(lambda: len([*data.glob("raft/*.log"), *data.glob("raft/MANIFEST-*")]) == 2)
        start, last = wal(data).stat().st_size, log.last_index()
        log.append(log.hard_state(), [Entry(last + 1, log.term(last), 0, KIND_NORMAL, noise(18_000))])
        shutil.copytree(data, image)
    shutil.rmtree(data)
    image.rename(data)
    write_mark(data, 1)
    size = wal(data).stat().st_size
    for page in lost_pages:
        low = max(start, page * PAGE)
        overwrite(wal(data), low, bytes(min(size, (page + 1) * PAGE) - low))


def tool(cluster: Cluster, node_id: int, *words: str) -> str:
    """Run a command of `respraft` on the data of a node, and return what it says."""
    return said(*words, "--config", str(cluster.nodes[node_id].directory / "respraft.toml"))


def said(*words: str) -> str:
    done = commands.respraft(*words)
    return " ".join((done.stdout + done.stderr).split())


@pytest.mark.quick
def test_all_nodes_start_after_a_power_failure_has_torn_their_last_writes(
    make_cluster: ClusterFactory,
) -> None:
    cluster = make_cluster().start()
    values = {"small": b"1", "in a payload file": noise(200_000)}
    with cluster.client(1) as client:
        client.mset(values)
    cluster.kill(1, 2, 3)
    for node_id, lost_pages in {1: (0,), 2: (1, 3), 3: (1, 2, 3, 4)}.items():
        tear(cluster.nodes[node_id].data, lost_pages)
    cluster.start()
    for node_id in cluster.nodes:
        assert "was cut off" in cluster.log_text(node_id)
        with cluster.client(node_id) as client:
            assert client.mget(list(values)) == list(values.values())

    cluster.kill(1, 2, 3)
    tear(cluster.nodes[1].data, (2,))
    assert "is intact" in tool(cluster, 1, "repair", "--rejoin")
    assert "is now the only member" in tool(cluster, 1, "recover", "--yes")


def test_a_node_of_the_library_starts_after_a_torn_write(tmp_path: Path) -> None:
    members = [respraft.Member(1, f"{LOOPBACK}:{free_ports(1)[0]}")]
    configuration = respraft.Configuration(id=1, directory=tmp_path / "data", members=members, timeout_s=60)
    for total in (1, 2):
        with respraft.Node(Counter(), configuration) as node:
            assert node.write(b"1") == total
        tear(tmp_path / "data", (1,))


@pytest.mark.requires_tool("gcc")
def test_without_hard_links_a_node_keeps_its_data_and_warns(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    (tmp_path / "no_links.c").write_text(
        "#include <errno.h>\nint link() { errno = EPERM; return -1; }\nint linkat() { return link(); }\n"
    )
    subprocess.run(["gcc", "-shared", "-fPIC", "-o", "no_links.so", "no_links.c"], cwd=tmp_path, check=True)
    cluster = make_cluster(nodes=1).start()
    with cluster.client(1) as client:
        client.set("key", "kept")
    assert cluster.stop(1) == 0
    assert "hard link" not in cluster.log_text(1)

    cluster.nodes[1].environment = {"LD_PRELOAD": str(tmp_path / "no_links.so")}
    cluster.start()
    with cluster.client(1) as client:
        assert client.get("key") == b"kept"
    assert "no hard links" in cluster.log_text(1)
    assert "no hard links" in said("status", f"{LOOPBACK}:{cluster.nodes[1].client_port}")


def test_a_copy_of_a_node_does_not_run_beside_it(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=0)
    original = cluster.newcomer(1, cluster={"init": True})
    cluster.wait_ready(1)
    with cluster.client(1) as client:
        client.set("own", "write")  # Without one, the copy would wait to join.
    join = {"join": [f"{LOOPBACK}:{original.client_port}"]}
    cluster.configure(1, cluster=join)  # It finds itself there, as in Kubernetes.
    copy = cluster.newcomer(2)
    cluster.kill(1, 2)
    cluster.configure(2, cluster=join)
    shutil.rmtree(copy.data)
    shutil.copytree(original.data, copy.data)

    cluster.start(1)
    printed = len(cluster.log_text(2))
    cluster.launch(2)
    assert cluster.wait(2) == EXIT_WRONG
    assert "is a copy" in cluster.log_text(2)[printed:]
    assert "serves clients" not in cluster.log_text(2)[printed:]

    cluster.kill(1)
    cluster.start(2)  # Nobody answers, so nothing shows that it is a copy.
    cluster.start(1)
    assert cluster.wait(2) == EXIT_WRONG
    with cluster.client(1) as client:
        assert client.set("lock", 1, nx=True)


def test_a_node_that_is_set_back_to_a_snapshot_of_its_disk_heals(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings={"raft": {"election_timeout_ms": 2000}}).start()
    leader, (victim, behind) = cluster.leader(), cluster.followers()
    data = cluster.nodes[victim].data
    cluster.pause(victim)
    cluster.wait_paused(victim)
    copy = shutil.copytree(data, data.with_name("snapshot"))
    cluster.resume(victim)
    with cluster.client(victim) as client:
        assert [client.incr("counter") for _ in range(10)][-1] == 10
    cluster.kill(victim)
    shutil.rmtree(data)
    copy.rename(data)

    cluster.start(victim)
    with cluster.client(victim) as client:
        assert client.get("counter") == b"10"
    eventually(lambda: "votes again" in cluster.log_text(victim))
    assert "is an older copy" in cluster.log_text(victim)
    cluster.kill(leader)
    with cluster.client(behind) as client:
        cluster.leader(among=[victim, behind])
        assert client.incr("counter") == 11
    assert not (data / "rolled-back").exists()
