"""A node that has missed changes of users and settings neither shows the old ones, nor acts on them."""

import socket
from contextlib import ExitStack, closing

import pytest
import redis

from tests.integration import wire
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK


def start_behind(cluster, *missed):
    """Leave only node 3 running. It has the administrator `old`, and lacks the `missed` commands."""
    with cluster.wait_for_features().client(3) as client:
        client.execute_command("ACL SETUSER old on >leaked ~* &* +@all")
    assert cluster.stop(3) == 0
    with cluster.client(1) as client:
        for line in missed:
            client.execute_command(*line.split())
    cluster.kill(1, 2)
    cluster.launch(3)
    cluster.wait_listening(3)


def replies_when_joined(cluster, lines, login="default any"):
    """Send each line to node 3 on a connection of its own. Then start the other nodes."""
    with ExitStack() as stack:
        asking = {}
        for line in lines:
            stream = socket.create_connection((LOOPBACK, cluster.nodes[3].client_port))
            asking[line] = each = stack.enter_context(closing(wire.Connection(stream)))
            each.send(f"AUTH {login} | {line}")
            assert each.read() == b"OK"
        cluster.start(1, 2)
        return {line: each.read() for line, each in asking.items()}


def test_it_shows_and_saves_nothing_outdated(cluster, tmp_path):
    file = tmp_path / "users.acl"
    cluster.configure(3, client={"acl_file": str(file)})
    start_behind(cluster, "ACL DELUSER old", "CONFIG SET set-max-intset-entries 7 notify-keyspace-events xE")
    expected = {
        "ACL USERS": [b"default"],
        "ACL LIST": [b"user default on nopass sanitize-payload ~* &* +@all"],
        "ACL GETUSER old": None,
        "ACL DRYRUN old GET key": "error: ERR User 'old' not found",
        "ACL SAVE": b"OK",
        "CONFIG GET set-max-intset-entries": [b"set-max-intset-entries", b"7"],
        "CONFIG GET notify-keyspace-events": [b"notify-keyspace-events", b"xE"],
    }
    assert replies_when_joined(cluster, expected) == expected
    assert "old" not in file.read_text()
    with cluster.client(3) as client:
        counted = client.info("commandstats")["cmdstat_acl|dryrun"]
    assert (counted["calls"], counted["failed_calls"]) == (1, 1)


def test_it_undoes_no_change_that_it_has_missed(cluster):
    setting = "watch-history-max-revisions"
    start_behind(cluster, "ACL DELUSER old", "ACL SETUSER app on >a >b", f"CONFIG SET {setting} 77")
    replies = replies_when_joined(
        cluster, ["ACL SETUSER old on >new +get", "ACL SETUSER app <a", "RAFT.WATCH *"]
    )
    assert list(replies.values())[:2] == [b"OK", b"OK"]
    with cluster.client(3) as client:
        assert [len(client.acl_getuser(name)["passwords"]) for name in ("old", "app")] == [1, 1]
        assert "no permissions to run the 'set' command" in str(client.acl_dryrun("old", "SET", "key", "x"))
        assert client.config_get(setting) == {setting: "77"}


def test_a_demoted_administrator_gets_nothing_from_it(cluster, tmp_path):
    cluster.configure(3, client={"acl_file": str(tmp_path / "users.acl")})
    start_behind(cluster, "ACL SETUSER old -@all")
    lines = [
        *(f"ACL {rest}" for rest in ("SETUSER new on", "DELUSER old", "LIST", "SAVE", "LOAD")),
        *("CONFIG SET requirepass mine", "RAFT.NODE REMOVE 2", "RAFT.UPGRADE", "RAFT.SHARD PAUSE 1"),
        *("RAFT.BACKUP BEGIN", "SYNC"),
    ]
    replies = replies_when_joined(cluster, lines, login="old leaked")
    assert {line: reply for line, reply in replies.items() if "NOPERM" not in str(reply)} == {}
    with cluster.client(3) as client:
        assert client.acl_users() == ["default", "old"] and len(cluster.status(3)["members"]) == 3


def test_without_a_leader_it_shows_its_users_but_does_not_save_them(cluster, tmp_path):
    file = tmp_path / "users.acl"
    cluster.configure(3, client={"acl_file": str(file), "park_ms": 1000})
    start_behind(cluster)
    with cluster.client(3) as client:
        assert client.acl_users() == ["default", "old"]
        with pytest.raises(redis.exceptions.ClusterDownError):
            client.acl_save()
    assert not file.exists()


def test_a_group_saves_its_users_and_stores_its_new_password_only_after_asking_group_1(tmp_path):
    def accepts(group, password):
        with group.client(1, password=password) as client:
            try:
                return client.ping()
            except redis.AuthenticationError:
                return False

    file = tmp_path / "users.acl"
    with Sharded(tmp_path, nodes=1) as groups:
        first, second = groups.start().create()[1], groups[2]
        second.stop(1)
        with first.client(1) as client:
            client.config_set("requirepass", "leaked")
        first.kill(1)
        second.configure(1, client={"requirepass": "fresh", "acl_file": str(file)})
        second.launch(1)
        second.wait_listening(1)
        with second.client(1, password="fresh") as client, pytest.raises(redis.exceptions.ClusterDownError):
            client.acl_save()
        assert not file.exists()
        first.start(1)
        eventually(lambda: accepts(first, "fresh"))
        assert accepts(second, "fresh") and not accepts(first, "leaked") and not accepts(second, "leaked")
