"""An operator's mistake gives no slot a second owner, and a removed node no say about the users."""

import json
import os

import pytest
import redis

from respraft.cli.main import main
from tests.integration.cluster import STEADY
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded


def test_only_repair_puts_an_empty_group_in_the_place_of_one_that_is_gone(tmp_path, capsys):
    with Sharded(tmp_path, 3, nodes=1) as groups:
        first, second, empty = groups.start().addresses()
        assert main(["shard", "create", first, second]) == 0
        assert main(["shard", "create", first, empty]) == 2
        assert "has another group 2" in capsys.readouterr().err
        assert main(["shard", "repair", first, empty]) == 2
        assert "still runs" in capsys.readouterr().err
        with groups[1].client(1) as client, groups[3].client(1) as new:
            assert new.info("cluster")["cluster_enabled"] == 0
            client.acl_setuser("ann")
            groups[2].kill(1)
            before = json.loads(client.execute_command("RAFT.SHARD", "STATUS"))["map"]
            assert main(["shard", "repair", first, empty]) == 1
            assert "add --yes" in capsys.readouterr().err
            assert json.loads(client.execute_command("RAFT.SHARD", "STATUS"))["map"] == before
            assert main(["shard", "repair", first, empty, "--yes"]) == 0
            with pytest.raises(redis.exceptions.MovedError, match=empty):
                client.get("a")
            assert new.set("a", "v")
            eventually(lambda: new.acl_users() == ["ann", "default"])

            known = json.loads(client.execute_command("RAFT.SHARD", "STATUS"))["map"]
            known["cards"]["2"]["version"] = 2**64 - 1  # No later card could replace it.
            with pytest.raises(redis.ResponseError, match="wrong version"):
                client.execute_command("RAFT.SHARD", "REPAIR", json.dumps(known), 0)


def test_a_removed_node_cannot_change_the_users(tmp_path):
    """Its own users are out of date, so it may accept a password that was revoked."""
    with Sharded(tmp_path, nodes=2, settings=STEADY) as groups:
        [removed] = groups.start().create()[2].followers()
        with groups[2].client(groups[2].leader()) as leader, groups[2].client(removed) as client:
            leader.execute_command("RAFT.NODE", "REMOVE", removed)
            with pytest.raises(redis.RedisError, match=r"NOCLUSTER|Connection closed"):
                client.acl_setuser("ann")
            assert leader.acl_users() == ["default"]


def test_a_repair_that_leaves_slots_empty_asks_on_a_terminal_and_says_so(tmp_path, capsys, monkeypatch):
    keyboard, terminal = os.openpty()
    with (
        Sharded(tmp_path, 3, nodes=1) as groups,
        os.fdopen(terminal) as stdin,
        os.fdopen(keyboard, "wb", 0) as keys,
    ):
        first, second, empty = groups.start().addresses()
        assert main(["shard", "create", first, second]) == 0
        groups[2].kill(1)
        assert main(["shard", "repair", first, empty, "--separate"]) == 2
        monkeypatch.setattr("sys.stdin", stdin)
        keys.write(b"no\nyes\n")
        assert [main(["shard", "repair", first, empty]) for _ in range(2)] == [1, 0]
        assert "8192 empty slots" in capsys.readouterr().out.splitlines()[-1]


def test_a_sharded_backup_is_restored_beside_its_running_original(tmp_path, capsys):
    with Sharded(tmp_path / "live", nodes=1) as live, Sharded(tmp_path / "copy", nodes=1) as copy:
        with live.start().create().client() as client:
            client.set("a", "old")
            assert main(["backup", live.addresses()[0], str(tmp_path / "saved")]) == 0
            client.set("a", "new")
        for number, group in copy.groups.items():
            file, config = (
                tmp_path / f"saved/group-{number}.backup",
                group.nodes[1].directory / "respraft.toml",
            )
            assert main(["restore", str(file), "--config", str(config)]) == 0
        assert main(["shard", "repair", *copy.start().addresses()]) == 0
        assert "separate cluster" in capsys.readouterr().out
        with live.client() as original, copy.client() as restored:
            assert (original.get("a"), restored.get("a")) == (b"new", b"old")
        assert main(["shard", "repair", live.addresses()[0], copy.addresses()[1]]) == 2
        assert "not all of one" in capsys.readouterr().err


def test_a_repair_at_new_addresses_warns_that_it_replaces_a_silent_original(tmp_path, capsys):
    with Sharded(tmp_path / "live", nodes=1) as live, Sharded(tmp_path / "copy", nodes=1) as copy:
        assert main(["backup", live.start().create().addresses()[0], str(tmp_path / "saved")]) == 0
        for number, group in copy.groups.items():
            live[number].kill(1)
            file = tmp_path / f"saved/group-{number}.backup"
            assert (
                main(["restore", str(file), "--config", str(group.nodes[1].directory / "respraft.toml")]) == 0
            )
        addresses = copy.start().addresses()
        for options in (["--dry-run", "--separate"], []):
            assert main(["shard", "repair", *addresses, *options]) == 0
            assert ("needs --separate" in capsys.readouterr().err) == (not options)
