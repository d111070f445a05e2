"""Moves of slots that stall or are refused, and commands of `respraft shard` that are interrupted."""

import json
import shutil
import socket
import time
from contextlib import ExitStack

import pytest

from respraft.cli.main import main
from respraft.cli.shard import groups as shard_groups
from respraft.keyspace.slots import slot_of
from respraft.net.client import Server
from respraft.sharding import membership
from tests.integration import wire
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded, Stoppable
from tests.integration.ports import LOOPBACK

SLOT = slot_of(b"a")
PLAN = json.dumps({"ranges": [{"first": SLOT, "last": SLOT, "group": 2}]})


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda port: wire.Connection(stack.enter_context(socket.create_connection((LOOPBACK, port))))


def shard(*words):
    assert main(["shard", *map(str, words)]) == 0


def ask(client, text):
    client.send(text)
    return [client.read() for _ in text.split(" | ")]


def map_of(client):
    return json.loads(ask(client, "RAFT.SHARD STATUS")[0])["map"]


def plan_move(source):
    assert ask(source, f"RAFT.SHARD PLAN '{PLAN}'") == [b"OK"]


def stall_move(groups):
    """Stop the source while it sends its pieces. The target holds all commands for the slot."""
    with groups[1].client(1) as client:
        client.set("{a}key", "old")
        client.rpush("a", *[b"x" * 100] * 50_000)
    groups.pause_in_move(1, PLAN)
    assert 'phase="staged"' in groups[2].http(1, "/metrics")[1]


def test_each_pipeline_waits_for_a_stalled_move_and_then_gets_tryagain(tmp_path, connect):
    with Stoppable(tmp_path, settings={"client": {"park_ms": 200}}) as groups:
        stall_move(groups.start().create("0-16383", "none"))
        client = connect(groups.port(2))
        for text in ("SET {a}1 1 | SET {a}2 2", "GET {a}1 | GET {a}2", "MULTI | INCR {a}1 | EXEC"):
            began_s = time.monotonic()
            assert "TRYAGAIN" in ask(client, text)[-1]
            assert time.monotonic() - began_s > 0.1


def test_client_caching_concerns_a_read_that_has_waited_for_a_move(tmp_path, connect):
    with Stoppable(tmp_path) as groups:
        stall_move(groups.start().create("0-16383", "none"))
        caching, other = connect(groups.port(2)), connect(groups.port(2))
        ask(caching, "HELLO 3 | CLIENT TRACKING ON OPTIN")
        caching.send("CLIENT CACHING YES | GET {a}key")
        assert caching.read() == b"OK"
        groups[1].resume(1)
        assert b"old" in (caching.read(), caching.read())  # The move has invalidated everything.
        ask(other, "SET {a}key new")
        assert ask(caching, "PING") == [[b"invalidate", [b"{a}key"]]]


def test_a_plan_says_why_it_waits_if_the_target_refuses_its_pieces(tmp_path, connect):
    full = {"storage": {"free_bytes_min": 1 << 40, "free_bytes_warn": 1 << 40}}
    with Sharded(tmp_path, 1, nodes=1) as groups:
        groups.groups[2] = Cluster(tmp_path / "full", nodes=1, settings=full)
        groups.start()
        source, target = connect(groups.port(1)), connect(groups.port(2))
        eventually(lambda: "OOM" in str(ask(target, "SET absent 1 XX")), 20)
        groups.create("0-16383", "none")
        plan_move(source)
        eventually(lambda: map_of(source)["plan"]["obstacle"], 20)
        assert "group 2: command not allowed: the disk" in map_of(source)["plan"]["obstacle"]


def test_enable_ends_the_waits_that_nothing_could_end_afterwards(tmp_path, connect):
    with Sharded(tmp_path, 1, nodes=1) as groups:
        groups.start()
        two_slots, other_database, served, client = [connect(groups.port(1)) for _ in range(4)]
        two_slots.send("BLPOP a b 0")
        ask(other_database, "SELECT 3")
        other_database.send("BLPOP a 0")
        served.send("BLPOP c 0")
        eventually(lambda: b"blocked_clients:3" in ask(client, "INFO clients")[0])
        shard("enable", *groups.addresses())
        ask(client, "RPUSH c 1")
        assert served.read() == [b"c", b"1"]
        eventually(lambda: b"blocked_clients:0" in ask(client, "INFO clients")[0], 10)
        assert "CROSSSLOT" in two_slots.read()
        assert "only database 0" in other_database.read()


def test_an_add_that_was_interrupted_can_be_undone_and_repeated(tmp_path):
    with Sharded(tmp_path, 3, nodes=1) as groups:
        first, second, third = groups.start().addresses()
        shard("create", first, second, "--slots", "0-16383", "--slots", "none")
        seed, other, new = [Server(host=LOOPBACK, port=groups.port(number)) for number in (1, 2, 3)]
        tool = shard_groups.BlockingTool([seed])
        _, planned = shard_groups.finish(membership.planned_with(tool, tool.first_group(), new))
        shard_groups.send(seed, "ADMIT", planned)
        eventually(lambda: 3 in shard_groups.BlockingTool([other]).first_group().map.cards)
        shard("remove", first, 3)
        shard_groups.send(seed, "ADMIT", planned)
        shard("add", first, third)
        shard("remove", first, 2)
        shard("remove", first, 3)
        assert shard_groups.BlockingTool([other]).first_group().map.groups() == [1]  # Not its old map.


@pytest.mark.parametrize("number", [1, 2], ids=["source", "target"])
def test_the_tools_notice_a_group_that_runs_on_a_copy_from_before_a_move(tmp_path, capsys, number):
    with Sharded(tmp_path, nodes=1) as groups:
        addresses, group = groups.start().create("0-16383", "none").addresses(), groups[number]
        group.pause(1)
        shutil.copytree(group.nodes[1].data, tmp_path / "copy")
        group.resume(1)
        shard("move", addresses[0], "--slots", SLOT, "--to", 2)
        group.kill(1)
        group.wipe(1)
        shutil.copytree(tmp_path / "copy", group.nodes[1].data)
        group.start()
        eventually(lambda: "old copy" in group.http(1, "/servez")[1])
        assert main(["shard", "status", addresses[0]]) == 1
        assert "old copy" in " ".join(capsys.readouterr().out.split())
        shard("repair", *addresses, "--yes")
        eventually(lambda: group.http(1, "/servez")[0] == 200)  # Its wait after the restart may go on.


def test_a_feed_begins_in_any_group_and_continues_across_a_move(tmp_path, connect):
    with Sharded(tmp_path, nodes=1) as groups:
        groups.start().create("0-16383", "none")
        source, target, feed, again = [connect(groups.port(number)) for number in (1, 2, 2, 2)]
        [[_, _, cursor]] = ask(feed, "RAFT.WATCH a")
        for number in range(100):  # So the revisions of the target must leap.
            ask(source, f"SET a {number}")
        shard("move", groups.addresses()[0], "--slots", SLOT, "--to", 2)
        moved, _, changed = ask(target, "RAFT.REVISION a | SET a new | RAFT.REVISION a")
        taken, change = feed.read(), feed.read()
        assert cursor < moved < taken[1] < change[1] == changed
        ask(again, f"RAFT.WATCH a FROM {cursor}")
        assert [again.read(), again.read()] == [taken, change]


def test_an_empty_group_1_gets_the_users_from_before_the_sharding(tmp_path, connect):
    with Sharded(tmp_path, 3, nodes=1) as groups:
        first, second, empty = groups.start().addresses()
        assert ask(connect(groups.port(1)), "ACL SETUSER ann") == [b"OK"]
        shard("create", first, second)
        other, new = connect(groups.port(2)), connect(groups.port(3))
        eventually(lambda: ask(other, "ACL USERS") == [[b"ann", b"default"]])
        groups[1].kill(1)
        shard("repair", empty, second, "--yes")
        eventually(lambda: ask(new, "ACL USERS") == [[b"ann", b"default"]])


def test_tokens_rise_after_the_restore_of_a_backup_from_before_a_move(tmp_path, connect):
    def restore(number):
        groups[number].kill(1)
        groups[number].wipe(1)
        config = groups[number].nodes[1].directory / "respraft.toml"
        assert main(["restore", str(backup), "--config", str(config)]) == 0
        groups[number].start(1)
        shard("repair", *groups.addresses(), "--yes")
        backup.unlink()

    def token():
        return ask(connect(groups.port(2)), "SET a v | RAFT.REVISION a")[1]

    backup = tmp_path / "backup"
    with Sharded(tmp_path, nodes=1) as groups:
        first, second = groups.start().create().addresses()
        for _ in range(2):  # This raises its revisions as a long life does.
            assert main(["backup", "--one-group", first, str(backup)]) == 0
            restore(1)
        assert main(["backup", "--one-group", second, str(backup)]) == 0
        shard("move", first, "--slots", 0, "--to", 2)
        before = token()
        restore(2)
        assert token() > before


def test_a_new_group_has_a_login_of_its_own_because_it_lacks_the_users(tmp_path, connect, capsys):
    with Sharded(tmp_path, nodes=1) as groups:
        first, new = groups.start().addresses()
        rules = "ACL SETUSER op on >pw +raft.status +raft.shard | ACL SETUSER default off"
        assert ask(connect(groups.port(1)), rules) == [b"OK", b"OK"]
        first = f"redis://op:pw@{first}"
        shard("enable", first)
        assert main(["shard", "add", first, new]) == 2
        assert f"redis://default:PASSWORD@{new}" in capsys.readouterr().err
        for _repeated in range(2):
            shard("add", first, f"redis://default:any@{new}")
