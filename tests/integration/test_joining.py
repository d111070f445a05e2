"""Nodes that join by `cluster.join`, and addresses that are announced."""

import asyncio
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from respraft.bootstrap.facts import Contact
from respraft.bootstrap.inquiry import Credentials, Inquiry
from respraft.resp.errors import ReplyError
from tests.integration.certificates import Files
from tests.integration.cluster import SECRET, STEADY, Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.ports import free_ports
from tests.integration.test_membership import address, peer_address, run
from tests.unit.server.commands.fakes import CONFIG


def test_a_node_joins_with_tls_and_a_password_when_the_cluster_comes(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    files = Files(tmp_path)
    settings: dict[str, Any] = {**files.settings("required")}
    settings["client"]["requirepass"] = "pa55"
    cluster = make_cluster(nodes=2, settings=settings)
    for node_id in cluster.nodes:  # Node 1 is a cluster by itself, and node 2 knows only its address.
        path = cluster.nodes[node_id].directory / "respraft.toml"
        lines = [line for line in path.read_text().splitlines() if "id = 2" not in line]
        if node_id == 2:
            lines = [line for line in lines if not line.startswith(("members", "  {", "]", "id = "))]
            lines.insert(lines.index("[cluster]") + 1, f'join = ["{address(cluster, 1)}"]')
        path.write_text("\n".join(lines))
    cluster.launch(2)
    eventually(lambda: f"cannot connect to {address(cluster, 1)}" in cluster.log_text(2), what="it says why")
    assert "cannot join the cluster yet" in cluster.http(2, "/readyz")[1]

    cluster.start(1)
    cluster.wait_ready(2)
    assert cluster.stop(2) == 0
    cluster.start(2)
    with cluster.client(
        2, ssl=True, ssl_ca_certs=str(files.authorities), password="pa55", protocol=3
    ) as client:
        members = client.execute_command("RAFT.STATUS")[b"members"]
    assert [(each[b"id"], each[b"voter"]) for each in members] == [(1, True), (2, True)]


def addresses_of(cluster: Cluster, asked: int, node_id: int) -> tuple[str, str]:
    [row] = [row for row in run(cluster, asked, "RAFT.NODE", "LIST") if row["id"] == node_id]
    return row["peer"], row["client"]


def test_the_cluster_follows_the_addresses_that_a_member_announces(steady_cluster: Cluster) -> None:
    cluster = steady_cluster
    leader, [moved, _] = cluster.leader(), cluster.followers()
    published, by_hand, of_leader = [f"127.0.0.1:{port}" for port in free_ports(3)]  # Nothing listens there.
    assert cluster.stop(moved) == 0
    cluster.move(moved)
    path = cluster.nodes[moved].directory / "respraft.toml"
    text = path.read_text().replace("[peer]", f'[peer]\nannounce = "{peer_address(cluster, moved)}"')
    path.write_text(text.replace("[client]", f'[client]\nannounce = "{published}"'))
    cluster.start(moved)
    assert addresses_of(cluster, leader, moved) == (peer_address(cluster, moved), published)
    assert published in str(run(cluster, leader, "RAFT.SERVER", "LIST"))

    # RAFT.NODE MOVE holds over a restart with the same settings.
    note = cluster.nodes[moved].data / "announced.json"
    eventually(lambda: published in note.read_text(), what="it has noted its addresses")
    assert run(cluster, leader, "RAFT.NODE", "MOVE", moved, peer_address(cluster, moved), by_hand) == "OK"
    assert cluster.stop(moved) == 0
    cluster.start(moved)
    assert addresses_of(cluster, leader, moved)[1] == by_hand

    # A member whose announced address leads nowhere can still add a node.
    assert run(cluster, leader, "RAFT.NODE", "MOVE", leader, peer_address(cluster, leader), of_leader) == "OK"
    assert run(cluster, leader, "RAFT.LEADER") == of_leader
    cluster.newcomer(4)
    assert run(cluster, leader, "RAFT.NODE", "ADD", 0, address(cluster, 4)) == [4, "test"]


def test_a_node_adds_no_member_before_its_new_addresses_are_stored(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=2).start()
    eventually((cluster.nodes[1].data / "announced.json").exists, what="it has noted its addresses")
    for node_id in (1, 2):
        cluster.stop(node_id)
    path, [port] = cluster.nodes[1].directory / "respraft.toml", free_ports(1)
    path.write_text(path.read_text().replace("[client]", f'[client]\nannounce = "127.0.0.1:{port}"'))
    cluster.launch(1)  # Without a quorum, the old addresses stay.
    eventually(lambda: cluster.log_text(1).count("serves clients on") == 2, what="it listens")
    add = "RAFT.NODE", "ADD", "3", *[f"127.0.0.1:{each}" for each in free_ports(2)], "INCARNATION", "1"
    # Ask as a joining node does. The command of a client would wait for a leader first.
    inquiry = Inquiry(lambda: Credentials(CONFIG, None, SECRET.encode()))
    with pytest.raises(ReplyError, match=r"INPROG .* new addresses"):
        asyncio.run(inquiry.ask(Contact("", peer_address(cluster, 1)), *add, timeout_s=60))
    cluster.start(2).wait_ready(1)
    cluster.newcomer(3)
    assert run(cluster, 2, "RAFT.NODE", "ADD", 0, address(cluster, 3)) == [3, "test"]


def test_a_copy_of_a_member_does_not_take_its_place(make_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = make_cluster(settings={**STEADY, "peer": {"handshake_timeout_ms": 30_000}}).start()
    leader, [copied, _] = cluster.leader(), cluster.followers()
    before = addresses_of(cluster, leader, copied)
    original = cluster.nodes[copied]
    eventually((original.data / "announced.json").exists, what="it has noted its addresses")
    cluster.pause(copied)  # As for a snapshot of its disk. After a restart, peers would refuse the copy.
    cluster.wait_paused(copied)
    shutil.copytree(original.directory, tmp_path / "copy")
    cluster.resume(copied)

    copy = cluster.nodes[4] = replace(original, directory=tmp_path / "copy", process=None)
    cluster.move(4)
    variables = {"RESPRAFT_NODE_DATA_DIR": str(copy.data), "RESPRAFT_PEER_ANNOUNCE": peer_address(cluster, 4)}
    copy.environment = variables
    cluster.launch(4)
    eventually(lambda: f"node {copied} announces" in cluster.log_text(leader), what="the leader has decided")
    assert f"it still answers at {before[0]}" in cluster.log_text(leader)
    assert addresses_of(cluster, leader, copied) == before
