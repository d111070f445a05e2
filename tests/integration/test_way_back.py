"""No mistake of an operator is final: lost users and passwords, new addresses, a bad upgrade."""

import json
import os
import re
import signal
from collections import Counter
from contextlib import suppress

import pytest
import redis

from respraft.compat import LIVE_LEVEL_MIN
from tests.integration.cluster import PATIENT, REPOSITORY, Cluster
from tests.integration.commands import address
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.manual import Console
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.releases import contents, previous_code, python_of
from tests.integration.test_backup import config, fill
from tests.integration.test_point_in_time import document, run
from tests.integration.test_resharding import working


def may(cluster, *command, **login):
    with suppress(redis.AuthenticationError, redis.exceptions.NoPermissionError):
        with cluster.client(max(cluster.nodes), **login) as client:
            client.execute_command(*command)
        return True
    return False


@pytest.mark.quick
def test_the_files_of_one_node_bring_an_administrator_back(tmp_path):
    with Cluster(tmp_path, nodes=2, settings=PATIENT).start() as cluster:
        assert may(cluster, "SET", "key", "kept")
        assert may(cluster, "ACL", "SETUSER", "default", ">lost", "-@dangerous")
        password = re.search("password (.+)", run("reset-user", "ann", "--config", config(cluster, 1)))[1]
        eventually(lambda: may(cluster, "ACL", "LIST", username="ann", password=password))
        assert not may(cluster, "GET", "key")
        cluster.stop(1)
        told = run("reset-user", "--config", config(cluster, 1))
        assert "start this node" in told and "without a password" in told
        with cluster.start().client(1) as client:
            assert (client.get("key"), client.acl_users()) == (b"kept", ["ann", "default"])
        assert password not in cluster.log_text(1)


@pytest.mark.parametrize(("lost", "user"), [(1, "ann"), (2, "default")])
def test_groups_whose_password_is_lost_are_repaired_and_keep_the_newest_users(tmp_path, lost, user):
    (file := tmp_path / "password").write_text("new")
    with Sharded(tmp_path, nodes=1) as groups:
        groups.start().create()
        assert may(groups[1], "ACL", "SETUSER", "deleted")
        assert may(groups[1], "ACL", "SETUSER", "default", ">lost")
        run("backup", f"redis://:lost@{groups.addresses()[0]}", tmp_path / "saved")
        assert may(groups[1], "ACL", "DELUSER", "deleted", password="lost")
        groups[lost].kill(1)
        groups[lost].wipe(1)
        run("restore", tmp_path / f"saved/group-{lost}.backup", "--config", config(groups[lost], 1))
        groups[lost].start()
        for number in (1, 2):
            told = run("reset-user", user, "--password-file", file, "--config", config(groups[number], 1))
            assert ("only on this node" in told) == (lost in (1, number))
        run("shard", "repair", *groups.addresses(), "--user", user, "--password-file", file)
        eventually(lambda: not any(list(groups[n].nodes[1].data.glob("reset-user*")) for n in (1, 2)))
        for number in (1, 2):
            with groups[number].client(1, username=user, password="new") as client:
                eventually(lambda client=client: set(client.acl_users()) == {user, "default"})


def test_the_configured_password_counts_until_a_rule_sets_passwords(tmp_path):
    def accepted():
        return [each for each in ("first", "second", "third", "extra") if may(cluster, "PING", password=each)]

    def rotate(password):
        file.write_text(password)
        os.kill(cluster.pid(1), signal.SIGHUP)

    file = tmp_path / "password"
    file.touch(0o600)
    file.write_text("first")
    with Cluster(tmp_path, nodes=1).start() as cluster:
        assert may(cluster, "ACL", "SETUSER", "default", "-flushall")
        cluster.stop(1)
        cluster.configure(1, client={"requirepass_file": str(file)})
        assert not may(cluster.start(), "PING")
        rotate("second")
        eventually(lambda: accepted() == ["second"])
        assert not may(cluster, "FLUSHALL", password="second")
        assert "does not count" not in cluster.log_text(1)
        with cluster.client(1, password="second") as client:
            assert client.acl_users() == ["default"]
            client.execute_command("ACL", "SETUSER", "default", ">extra")
        cluster.stop(1)
        cluster.start()
        assert accepted() == ["second", "extra"]
        notes = document("status", f"redis://:extra@{address(cluster, 1)}")["notes"]
        assert "client.requirepass of node 1 does not count" in str(notes)
        assert "client.requirepass of this node does not count" in cluster.log_text(1)
        file.write_text("third")
        cluster.stop(1)
        cluster.start()
        assert accepted() == ["third"]


def test_the_status_names_each_file_that_the_stored_state_overrides(tmp_path):
    def overridden():
        return re.findall(r"setting (\S+)", str(document("status", address(cluster, 1))["notes"]))

    (tmp_path / "acl").write_text("user ann on nopass +get\n")
    settings = {"client": {"acl_file": str(tmp_path / "acl"), "notify_keyspace_events": "KEA"}}
    with Cluster(tmp_path, nodes=1, settings=settings).start() as cluster, cluster.client(1) as client:
        eventually(lambda: overridden() == ["client.acl_file"])
        client.acl_load()
        client.config_set("notify-keyspace-events", "Ex")
        eventually(lambda: overridden() == ["client.notify_keyspace_events"])


def test_the_cluster_forms_again_when_all_addresses_change(tmp_path):
    with Cluster(tmp_path, settings=PATIENT).start() as cluster:
        assert may(cluster, "SET", "key", "kept")
        new = [free_ports(2) for _ in cluster.nodes]
        for ports in (new, new[1:] + new[:1]):  # Then each node gets the addresses of another one.
            cluster.kill(*cluster.nodes)
            for node, own in zip(cluster.nodes.values(), ports, strict=True):
                node.client_port, node.peer_port = own
            for node_id in cluster.nodes:
                cluster.configure(node_id)
            with cluster.start().client(1) as client:
                assert client.get("key") == b"kept"
            wanted = [[f"{LOOPBACK}:{port}" for port in own] for own in ports]
            eventually(
                lambda wanted=wanted: all(
                    [[m["client"], m["peer"]] for m in cluster.status(n)["members"]] == wanted
                    for n in cluster.nodes
                )
            )


@pytest.mark.slow
def test_a_held_upgrade_is_taken_back_repeated_and_confirmed_under_load(tmp_path):
    def ask(*command):
        for node_id in cluster.nodes:
            with suppress(redis.RedisError), cluster.client(node_id) as client:
                return client.execute_command(*command)
        return None

    def count(call):
        key = f"count:{call % 50}"
        counts[key] += 1
        assert eventually(lambda: ask("RAFT.ONCE", "test", call, "INCR", key)) == counts[key]

    def roll(code, *node_ids):
        for node_id in node_ids:
            written = counts.total()
            assert cluster.stop(node_id) == 0
            cluster.nodes[node_id].code = code
            cluster.start(node_id)
            eventually(lambda written=written: counts.total() > written + 20)

    old, counts = previous_code(tmp_path), Counter()
    # One member is enough, and it need not lead.
    held = {3: {"RESPRAFT_CLUSTER_FEATURE_LEVEL_MAX": str(LIVE_LEVEL_MIN)}}
    with Cluster(tmp_path, settings=PATIENT, environments=held) as cluster:
        for node in cluster.nodes.values():
            node.code = old
        cluster.start()
        with working(count):
            roll(REPOSITORY, 1, 2)
            eventually(lambda: "node 3" in run("member", "confirm-upgrade", address(cluster, 1), code=1))
            roll(REPOSITORY, 3)
            with cluster.client(1) as client:
                fill(client)
            assert f"held at {LIVE_LEVEL_MIN} by node 3" in str(
                document("status", address(cluster, 1))["notes"]
            )
            before = {key: value for key, value in contents(cluster).items() if "count:" not in key}
            roll(old, 1, 2, 3)
            roll(REPOSITORY, 1, 2, 3)
            eventually(
                lambda: ask("RAFT.STATUS") and all(m["connected"] for m in cluster.status(3)["members"])
            )
            with Console("upgrade.md", tmp_path, {"10.0.0.1:7001": address(cluster, 3)}) as console:
                console.run("confirm-upgrade")
            cluster.wait_for_features()
        assert {key: int(ask("GET", key)) for key in counts} == counts
        assert contents(cluster, 1) == contents(cluster, 2) == contents(cluster, 3) | before


COUNTING = """
import json, sys, respraft
from examples.counter import Counter

peer, directory, options = json.loads(sys.argv[1])
members = [respraft.Member(1, peer)]
configuration = respraft.Configuration(id=1, directory=directory, members=members, timeout_s=60, **options)
with respraft.Node(Counter(), configuration) as node:
    print(node.write(b"1"))
    begun_ms = node.status().log_time_ms
    while node.status().log_time_ms < begun_ms + 300:  # A leader raises the level at one of its first ticks.
        node.write(b"0")
"""


def test_a_node_of_the_library_can_go_back_while_it_holds_the_level(tmp_path):
    def count(code, **options):
        arguments = json.dumps([peer, str(tmp_path / "data"), options])
        ended = python_of(code, "-c", COUNTING, arguments, capture_output=True, text=True)
        return ended.stderr if ended.returncode else int(ended.stdout)

    old, peer = previous_code(tmp_path, ("respraft", "examples")), f"{LOOPBACK}:{free_ports(1)[0]}"
    held = {"feature_level_max": LIVE_LEVEL_MIN}
    assert [count(old), count(REPOSITORY, **held), count(old), count(REPOSITORY)] == [1, 2, 3, 4]
    assert f"supports levels up to {LIVE_LEVEL_MIN}" in count(old)
