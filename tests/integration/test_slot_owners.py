"""Groups that have restarted, or were set back, emptied or removed, are no second owners of a slot."""

import re
import shlex
import shutil

import pytest

from respraft.cli.shard.groups import describe
from respraft.net.client import Connection, Server, ServerFailed, packed
from tests.integration.cluster import PATIENT, Cluster
from tests.integration.commands import in_process
from tests.integration.eventually import eventually
from tests.integration.forked import INIT_WAIT
from tests.integration.groups import Sharded
from tests.integration.history import feed
from tests.integration.ports import LOOPBACK

WAITS = {INIT_WAIT: "", "RESPRAFT_PEER_HANDSHAKE_TIMEOUT_MS": "8000"}  # 3 s, for a busy host.
IMPATIENT = {"client": {"park_ms": 100}}


def server(group, node_id=1):
    return Server(host=LOOPBACK, port=group.nodes[node_id].client_port)


def ask(group, line, node_id=1):
    with Connection(server(group, node_id)) as connection:
        return str(connection.ask(line.split()))


def shard(*words):
    ended = in_process("shard", *words)
    assert ended.returncode == 0, ended


def routes(group):
    return group.http(1, "/readyz")[0], group.http(1, "/servez")[0]


def check_refuses(group, reason, *, readyz=200, code=1):
    eventually(lambda: reason in group.http(1, "/servez")[1])
    assert routes(group) == (readyz, 503)
    for line in (
        "SET b second",
        "GET b",
        "ACL SETUSER late",
        "PUBLISH c m",
        "CLUSTER SLOTS",
        "CLUSTER SHARDS",
    ):
        assert ask(group, line).startswith("CLUSTERDOWN"), line
    assert "-16383" not in ask(group, "CLUSTER NODES")
    status = in_process("status", server(group).address)
    assert "serves no keys" in status.stdout
    assert (status.returncode, " ".join(status.stdout.split()).count(reason)) == (code, 1), status


def test_a_group_on_an_old_disk_serves_nothing_until_the_repair(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        first, second = groups.start().create().addresses()
        old = groups[1]
        ask(old, "SET c kept")
        ask(old, "RAFT.WATCH *")
        old.stop(1)
        shutil.copytree(old.nodes[1].data, tmp_path / "copy")
        old.start()
        shard("move", first, "--slots", "3300", "--to", 2)  # The slot of b.
        ask(groups[2], "SET b first")
        abandoned, valid = (feed.ask(group, 1, "RAFT.WATCH *")[2] for group in (old, groups[2]))
        old.kill(1), old.wipe(1), groups[2].pause(1)
        shutil.copytree(tmp_path / "copy", old.nodes[1].data, dirs_exist_ok=True)
        with Connection(server(old.start())) as early:
            early.send([packed(["SET", "b", "second"])])
            assert routes(old) == (200, 503)
            groups[2].resume(1)
            assert str(early.reply()).startswith("CLUSTERDOWN")
        check_refuses(old, "old copy")
        old.kill(1), groups[2].pause(1)
        check_refuses(old.start(), "old copy")
        groups[2].resume(1)
        unconfirmed = in_process("shard", "repair", first, second)
        assert (unconfirmed.returncode, "later writes of group 1" in unconfirmed.stderr) == (1, True)
        assert "old copy" in ask(old, "GET c")
        shard("repair", first, second, "--yes")
        with groups.client() as client:
            assert (client.get("b"), client.get("c")) == (b"first", b"kept")
        assert feed.is_compacted(old, 1, abandoned) and not feed.is_compacted(groups[2], 1, valid)


def test_only_a_group_whose_nodes_have_all_restarted_waits_until_the_operator_answers(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        own = groups.groups[1] = Cluster(tmp_path / "two", nodes=2, settings=PATIENT)
        first, _ = groups.start().create().addresses()
        ask(own, "SET b kept")
        groups[2].kill(1), own.kill(1)
        assert "kept" in ask(own.start(1), "GET b")
        own.kill(1, 2)
        own.configure(1, **IMPATIENT, cluster={"group_wait_ms": 1})  # As in a file of 0.8.0.
        own.start()
        eventually(lambda: "waits for group 2" in ask(own, "GET b"))
        eventually(lambda: "waits for group 2" in own.log_text(1))
        for words in (["status"], ["shard", "status"]):
            status = in_process(*words, first)
            said = " ".join(status.stdout.split())
            assert (status.returncode, "waits for group 2" in said, "--without 2`" in said) == (1, True, True)
        _, *advised = shlex.split(re.search("`(.*)`", ask(own, "GET b"))[1])
        unconfirmed = in_process(*advised)
        assert unconfirmed.returncode and "--yes" in unconfirmed.stderr
        assert in_process("shard", "resume", first, "--without", "3", "--yes").returncode == 2
        assert "waits for group 2" in ask(own, "GET b")
        assert in_process(*advised, "--yes").returncode == 0
        eventually(lambda: all("kept" in ask(own, "GET b", node_id) for node_id in own.nodes))


def test_an_emptied_group_serves_nothing_beside_its_backups(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        saved, emptied = tmp_path / "saved", groups[2]
        saved.mkdir()
        groups.start().create()
        emptied.kill(1)
        emptied.configure(1, backup={"directory": str(saved)})
        emptied.start()
        eventually(lambda: list(saved.glob("*.backup")))
        groups[1].kill(1), emptied.kill(1), emptied.wipe(1)
        emptied.nodes[1].environment = WAITS
        assert "has no map" in ask(emptied.start(), "SET b stray")


def test_an_emptied_group_stays_stopped_after_a_restart_and_with_a_new_node(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        groups.start().create()
        emptied = groups[2]
        emptied.kill(1), emptied.wipe(1)
        emptied.nodes[1].environment = WAITS
        assert "has no map" in ask(emptied.start(), "SET b stray")
        groups[1].kill(1), emptied.kill(1)
        assert "has no map" in ask(emptied.start(), "SET b stray")
        emptied.newcomer(2, cluster={"join": [server(emptied).address]})
        emptied.wait_ready(2)
        assert "has no map" in ask(emptied, "SET b stray", 2)
        emptied.kill(1, 2)
        for node in emptied.nodes.values():
            (node.data / "claimed").unlink()
        assert "OK" in ask(emptied.start(), "SET b meant")


def test_an_emptied_group_stops_when_another_one_reaches_it(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        first, second = groups.start().create().addresses()
        groups[1].pause(1), groups[2].kill(1), groups[2].wipe(1)
        assert "OK" in ask(groups[2].start(), "SET b stray")
        groups[1].resume(1)
        check_refuses(groups[2], "has no map")
        assert "OK" in ask(groups[2], "FLUSHALL")
        shard("repair", first, second, "--yes")
        assert ("OK" in ask(groups[2], "SET a v"), routes(groups[2])) == (True, (200, 200))


@pytest.mark.parametrize("needs_map", [True, False], ids=["node.sharded", "without it"])
def test_each_status_leads_from_an_emptied_group_to_its_backup(tmp_path, needs_map):
    with Sharded(tmp_path, nodes=1, settings={"node": {"sharded": needs_map}}) as groups:
        first, second = groups.start().create().addresses()
        groups[2].kill(1), groups[2].wipe(1), groups[2].start()
        check_refuses(groups[2], "docs/sharding.md#lost-groups", code=0 if needs_map else 1)
        of_first = " ".join(in_process("shard", "status", first).stdout.split())
        assert f"{second} runs without the data of group 2 (see docs/sharding.md#lost-groups)" in of_first
        of_second = in_process("shard", "status", second)
        assert (of_second.returncode, "docs/sharding.md#lost-groups" in of_second.stderr) == (2, True), (
            of_second
        )


@pytest.mark.parametrize("is_told", [True, False], ids=["it runs", "it is down"])
def test_a_group_serves_only_between_add_and_remove(tmp_path, is_told):
    with Sharded(tmp_path, nodes=1, settings={"node": {"sharded": True}}) as groups:
        first, second = groups.start().addresses()
        shard("enable", first)
        check_refuses(groups[2], "shard add", code=0)
        shard("add", first, second)
        assert routes(groups[2]) == (200, 200)
        eventually(lambda: describe(server(groups[1])).map.cards == describe(server(groups[2])).map.cards)
        with Connection(server(groups[2])) as subscriber:
            subscriber.demand("SUBSCRIBE", "c")
            if not is_told:
                groups[2].kill(1)
            shard("remove", first, 2)
            with pytest.raises(ServerFailed, match="closed|reset"):
                subscriber.reply()
        if not is_told:
            groups[2].launch(1)
            groups[2].wait_listening(1)
        check_refuses(groups[2], "was removed", readyz=503)
        assert "late" not in ask(groups[1], "ACL USERS")


def test_a_removed_group_does_not_stop_a_cluster_at_an_address_of_its_old_map(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        first, _ = groups.start().create("0-16383", "none").addresses()
        shard("remove", first, 2)
        groups[2].kill(1), groups[1].kill(1), groups[1].wipe(1)
        other = groups[1].start()
        groups[2].launch(1)
        eventually(lambda: "group 1 does not answer" in groups[2].log_text(1))
        assert "OK" in ask(other, "SET b v")
