"""After `restore`, `skip` or `recover` on one group, two groups never serve one slot."""

from contextlib import closing, suppress

import pytest

from respraft.cli.shard import groups as shard_groups
from respraft.cli.shard.groups import describe, send
from respraft.keyspace.shard_map import Plan, SlotRange
from respraft.keyspace.slots import slot_of
from respraft.net.client import Connection, Server, ServerError, ServerFailed, packed
from respraft.replica.payload import has_commands, parse_commands, read_header
from respraft.sharding import plans
from respraft.sharding.tool import all_groups
from respraft.storage.log import open_log
from tests.integration.cluster import PATIENT, Cluster
from tests.integration.commands import in_process
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK

KEYS = [b"key:%d" % number for number in range(500)]
PLAN = Plan(tuple(SlotRange(at, at + 999, 2) for at in range(0, 16_000, 2000)))


def server(groups, number, node_id=None):
    return Server(host=LOOPBACK, port=groups.port(number, node_id))


def replies(node, *command):
    with Connection(node) as connection:
        connection.send([packed([command[0], key, *command[1:]]) for key in KEYS])
        return [connection.reply() for _ in KEYS]


def rescue(groups, node_id, *words):
    return in_process(*words, "--config", groups[1].nodes[node_id].directory / "respraft.toml", "--yes")


def check_repair(groups, survivor):
    """Start a recovered node. It serves nothing before the repair, and each key has one owner after it."""
    groups[1].launch(survivor)
    groups[1].wait_listening(survivor)
    groups[1].leader()
    first, second = server(groups, 1), server(groups, 2)
    assert eventually(lambda: describe(first, is_current=True).is_replaced)
    assert {str(reply).split()[0] for reply in replies(first, "GET")} == {"CLUSTERDOWN"}
    repair = in_process("shard", "repair", *groups.addresses(), "--yes")
    assert (repair.returncode, repair.stderr) == (0, "")
    for answers in zip(replies(first, "GET"), replies(second, "GET"), strict=True):
        assert [each for each in answers if not isinstance(each, ServerError)] == [b"v"]
    eventually(lambda: describe(first).keys + describe(second).keys == len(KEYS))


def last_entry_with(node, *words):
    """Return the options of `skip` for the last entry that has a command."""
    with closing(open_log(node.data, node.node_id, "test")) as log:
        for index in range(log.last_index(), log.first_index(), -1):
            [entry] = log.entries(index, index + 1, 0)
            if not entry.kind and entry.payload and has_commands(read_header(entry.payload)[0]):
                commands = parse_commands(entry.payload)[0]
                if any(tuple(args[: len(words)]) == words for args in commands):
                    return "--index", index, "--term", entry.term
    raise AssertionError(f"the log has no {words}")


def test_an_entry_up_to_a_move_is_skipped_only_after_recover(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        groups.start().create("0-16383", "none")
        first, node = server(groups, 1), groups[1].nodes[1]
        replies(first, "SET", "v")
        send(first, "PLAN", Plan((SlotRange(0, 8000, 2),)))
        eventually(lambda: (known := describe(first).map).ranges_of(2) and not known.move)
        with Connection(first) as connection:
            connection.demand("DEL", "a")
            groups[1].kill(1)
        give = last_entry_with(node, b"SHARD", b"GIVE")
        for entry in (give, last_entry_with(node, b"SET")):
            refused = rescue(groups, 1, "skip", *entry)
            assert (refused.returncode, "Run `respraft recover`" in refused.stderr) == (2, True)
        assert rescue(groups, 1, "skip", *last_entry_with(node, b"DEL")).returncode == 0
        assert "shard repair" in rescue(groups, 1, "recover").stdout
        assert rescue(groups, 1, "skip", *give).returncode == 0
        check_repair(groups, 1)


@pytest.mark.parametrize("is_behind", [True, False], ids=["it has missed moves", "in a move"])
def test_a_recovered_group_serves_nothing_until_the_repair(tmp_path, is_behind):
    with Sharded(tmp_path, nodes=1) as groups:
        groups.groups[1] = Cluster(tmp_path / "three", settings=PATIENT)
        groups.start().create("0-16383", "none")
        leader = groups[1].leader()
        first, survivor = server(groups, 1, leader), groups[1].followers()[0] if is_behind else leader
        replies(first, "SET", "v")
        if is_behind:
            replies(server(groups, 1, survivor), "GET")
            groups[1].kill(survivor)
        send(first, "PLAN", PLAN)
        if is_behind:
            eventually(lambda: not describe(first).map.plan.ranges)
        while not is_behind and not ((known := describe(first).map).move and known.ranges_of(2)):
            assert known.plan.ranges, "no move was seen"
        groups[1].kill(*groups[1].living())
        assert "shard repair" in rescue(groups, survivor, "recover").stdout
        check_repair(groups, survivor)


def restore(group, backup):
    group.kill(*group.living())
    group.wipe(1)
    restored = in_process("restore", backup, "--config", group.nodes[1].directory / "respraft.toml")
    assert restored.returncode == 0, restored


def succeeds(*words):
    ended = in_process(*words)
    assert ended.returncode == 0, ended
    return ended.stdout


def served(groups):
    """Return for each key the values of the groups that serve it."""
    answers = zip(*[replies(server(groups, number), "GET") for number in groups.groups], strict=True)
    return [[each for each in values if not isinstance(each, ServerError)] for values in answers]


@pytest.mark.parametrize("setting", [{"sharded": True}, {"group": 1}], ids=["sharded", "group"])
def test_a_backup_from_before_enable_serves_only_its_own_slots_after_the_repair(tmp_path, setting):
    with Sharded(tmp_path, nodes=1) as groups:
        first, second = groups.start().addresses()
        replies(server(groups, 1), "SET", "old")
        succeeds("backup", first, tmp_path / "backup")
        assert "node.sharded" in succeeds("shard", "enable", first)
        assert "node.sharded" in in_process("shard", "add", first, second).stderr
        replies(server(groups, 1), "SET", "new")
        succeeds("shard", "move", first, "--slots", "0-8000", "--to", 2)
        restore(groups[1], tmp_path / "backup")
        groups[1].start()
        refused = in_process("shard", "repair", first, second)  # It could be any cluster.
        assert (refused.returncode, "node.sharded" in refused.stderr) == (2, True)

        groups[1].configure(1, node=setting)
        restore(groups[1], tmp_path / "backup")
        groups[1].start()
        assert served(groups) == [[b"new"] * (slot_of(key) <= 8000) for key in KEYS]
        succeeds("shard", "repair", first, second, "--yes")
        values = [[b"new" if slot_of(key) <= 8000 else b"old"] for key in KEYS]
        assert served(groups) == values
        succeeds("shard", "drain", first, 2)
        assert (served(groups), describe(server(groups, 1)).keys) == (values, len(KEYS))


def test_a_recovered_node_serves_nothing_that_arrives_before_it_has_replayed_its_map(tmp_path):
    with Sharded(tmp_path, 1, nodes=2) as groups:
        first = server(groups.start(), 1)
        with Connection(first) as connection:
            for number in range(30):  # The replay takes many turns.
                connection.demand("SADD", f"set:{number}", *range(20_000))
        succeeds("shard", "enable", first.address)
        groups[1].kill(1, 2)
        assert "shard repair" in rescue(groups, 1, "recover").stdout
        groups[1].launch(1)

        def connected():
            with suppress(ServerFailed):
                return Connection(first)

        with eventually(connected) as writer, Connection(first) as reader:
            writer.send([packed(["SET", "a", "lost"])])
            reader.send([packed(["GET", "a"])])
            codes = {str(each.reply()).split()[0] for each in (writer, reader)}
        assert codes <= {"TIMEOUT", "CLUSTERDOWN", "LOADING", "BUSY"}  # The last two on a slow host.


def test_a_working_group_keeps_its_slots_against_a_backup_with_higher_epochs(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        first, second = groups.start().create("0-16383", "none").addresses()

        def go_back(backup, *numbers):
            for number in numbers:
                groups[number].kill(1)
            for number in numbers:
                restore(groups[number], tmp_path / backup / f"group-{number}.backup")
                groups[number].start()
            succeeds("shard", "repair", first, second, "--yes")

        succeeds("backup", first, tmp_path / "early")
        go_back("early", 1, 2)
        succeeds("shard", "drain", first, 1)
        succeeds("backup", first, tmp_path / "abandoned")
        go_back("early", 1, 2)
        replies(server(groups, 1), "SET", "v")
        go_back("abandoned", 2)
        assert served(groups) == [[b"v"]] * len(KEYS)


def test_a_repair_needs_a_group_that_was_added_after_the_backup(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        first, second = groups.start().addresses()
        replies(server(groups, 1), "SET", "v")
        succeeds("shard", "enable", first)
        succeeds("backup", "--one-group", first, tmp_path / "backup")
        succeeds("shard", "add", first, second)
        succeeds("shard", "rebalance", first)
        restore(groups[1], tmp_path / "backup")
        groups[1].start()
        refused = in_process("shard", "repair", first)
        assert (refused.returncode, "group 2 runs" in refused.stderr) == (2, True)
        refused = in_process("shard", "add", first, second)
        assert (refused.returncode, "shard repair" in refused.stderr) == (2, True)
        succeeds("shard", "repair", first, second, "--yes")
        assert served(groups) == [[b"v"]] * len(KEYS)


def test_no_group_is_removed_on_the_word_of_a_restored_one(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        first, second = groups.start().create("0-16383", "none").addresses()
        succeeds("backup", "--one-group", first, tmp_path / "backup")
        succeeds("shard", "drain", first, 1)
        replies(server(groups, 2), "SET", "v")
        groups[2].kill(1)
        restore(groups[1], tmp_path / "backup")
        groups[1].start()
        refused = in_process("shard", "remove", first, 2)
        assert (refused.returncode, "shard repair" in refused.stderr) == (2, True)
        groups[2].start()
        # A repair must be repeated if a card changes meanwhile.
        eventually(lambda: (about := describe(server(groups, 2))).map.cards[2].term == about.card.term)
        succeeds("shard", "repair", first, second, "--yes")
        assert served(groups) == [[b"v"]] * len(KEYS)


def test_a_repair_notices_an_old_group_at_addresses_that_no_backup_has(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups, Cluster(tmp_path / "new", nodes=1, settings=PATIENT) as new:
        first, _ = groups.start().create("0-16383", "none").addresses()
        succeeds("backup", first, tmp_path / "backup")
        succeeds("shard", "drain", first, 1)
        groups[2].kill(1)
        groups[2].move(1)
        groups[2].start()
        for number, group in ((1, groups[1]), (2, new.start())):
            restore(group, tmp_path / "backup" / f"group-{number}.backup")
            group.start()
        eventually(lambda: describe(server(groups, 1)).callers)
        refused = in_process("shard", "repair", first, f"{LOOPBACK}:{new.nodes[1].client_port}")
        assert (refused.returncode, "group 2 runs" in refused.stderr) == (2, True)


def test_a_repair_trusts_no_node_that_may_have_missed_a_new_group(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        groups.groups[2] = Cluster(tmp_path / "two", nodes=2, settings=PATIENT)
        first, second = groups.start().create().addresses()
        succeeds("backup", "--one-group", first, tmp_path / "backup")
        eventually(lambda: describe(server(groups, 2, 1), is_current=True).map)
        groups[2].stop(1), groups[2].kill(2)
        groups[2].configure(1, client={"park_ms": 0})
        groups[2].launch(1)
        restore(groups[1], tmp_path / "backup")
        groups[1].start()
        groups[2].wait_listening(1)
        refused = in_process("shard", "repair", first, second, "--dry-run")
        assert (refused.returncode, f"{second} cannot describe" in refused.stderr) == (1, True)


def test_a_backup_from_before_an_earlier_restore_drops_no_group_and_no_user(tmp_path):
    def ask(number, *command):
        with Connection(server(groups, number)) as connection:
            return connection.demand(*command)

    with Sharded(tmp_path, 3, nodes=1) as groups:
        first, second, third = groups.start().addresses()
        succeeds("shard", "create", first, second)
        succeeds("backup", first, tmp_path / "early")
        for name in ("a", "b", "c"):
            ask(1, "ACL", "SETUSER", name)
        succeeds("shard", "add", first, third)
        succeeds("shard", "remove", first, 3)
        groups[3].kill(1), groups[3].wipe(1)
        groups[3].start()
        succeeds("backup", first, tmp_path / "abandoned")
        groups[2].kill(1)
        for number in (1, 2):
            restore(groups[number], tmp_path / "early" / f"group-{number}.backup")
            groups[number].start()
        succeeds("shard", "repair", first, second, "--yes")
        succeeds("shard", "add", first, third)
        succeeds("shard", "drain", first, 2)
        ask(1, "ACL", "SETUSER", "new")
        replies(server(groups, 1), "SET", "v"), replies(server(groups, 3), "SET", "v")
        restore(groups[2], tmp_path / "abandoned" / "group-2.backup")
        groups[2].start()
        succeeds("shard", "repair", first, second, third, "--yes")
        assert served(groups) == [[b"v"]] * len(KEYS)
        eventually(lambda: ask(2, "ACL", "USERS") == ask(1, "ACL", "USERS"))
        assert ask(1, "ACL", "USERS") == [b"default", b"new"]


def test_an_old_group_that_returns_gives_way_also_if_it_was_restored_itself(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups, Cluster(tmp_path / "new", nodes=1, settings=PATIENT) as new:
        first, second = groups.start().create().addresses()
        succeeds("backup", first, tmp_path / "backup")
        restore(groups[2], tmp_path / "backup" / "group-2.backup")
        groups[2].start()
        succeeds("shard", "repair", first, second, "--yes")
        succeeds("shard", "drain", first, 1)
        groups[2].kill(1)
        for number, group in ((1, groups[1]), (2, new.start())):
            restore(group, tmp_path / "backup" / f"group-{number}.backup")
            group.start()
        present = Server(host=LOOPBACK, port=new.nodes[1].client_port)
        succeeds("shard", "repair", first, present.address, "--yes")
        groups[2].launch(1)
        groups[2].wait_listening(1)
        old = server(groups, 2)
        eventually(lambda: any(describe(each, is_current=True).is_replaced for each in (old, present)))
        assert not describe(present).is_replaced
        eventually(lambda: "another group has its place" in groups[2].http(1, "/readyz")[1])
        assert groups[2].http(1, "/readyz")[0] == 503


def test_an_old_group_that_returns_gives_way_to_one_that_was_added_under_its_number(tmp_path):
    with Sharded(tmp_path, 3, nodes=1) as groups:
        first, second, third = groups.start().addresses()
        succeeds("shard", "enable", first)
        succeeds("backup", "--one-group", first, tmp_path / "backup")
        succeeds("shard", "add", first, second)
        for slots in ("0", "1", "2-8000"):
            succeeds("shard", "move", first, "--slots", slots, "--to", 2)
        groups[2].kill(1)
        restore(groups[1], tmp_path / "backup")
        groups[1].start()
        succeeds("shard", "repair", first, "--yes")
        succeeds("shard", "add", first, third)
        succeeds("shard", "drain", first, 1)
        old, present = server(groups, 2, 1), server(groups, 3)
        replies(present, "SET", "v")
        groups[2].launch(1)
        groups[2].wait_listening(1)
        eventually(lambda: any(describe(each, is_current=True).is_replaced for each in (old, present)))
        assert served(groups) == [[b"v"]] * len(KEYS)


def test_no_slot_moves_to_a_group_that_is_being_removed_without_its_knowledge(tmp_path, monkeypatch):
    with Sharded(tmp_path, 3, nodes=1) as groups:
        first, *_ = groups.start().create("none", "0-16383", "none").addresses()
        source = server(groups, 2)
        groups[3].kill(1)

        def send_late(node, *args, **options):
            """Let group 3 return, and group 2 get a plan of which group 1 hears too late."""
            if groups[3].living():
                return send(node, *args, **options)
            groups[1].pause(1)
            groups[3].start()
            send(source, "PLAN", Plan((SlotRange(0, 99, 3),)))
            eventually(lambda: (known := describe(source).map).ranges_of(3) or known.plan.obstacle)
            groups[2].pause(1), groups[3].pause(1), groups[1].resume(1)
            send(node, *args, **options)
            return groups[2].resume(1), groups[3].resume(1)

        monkeypatch.setattr(shard_groups, "send", send_late)
        succeeds("shard", "remove", first, 3)
        assert describe(source).map.count_slots(2) == 16384


def test_no_plan_is_stored_if_a_group_is_restored_while_an_earlier_one_ends(tmp_path, monkeypatch):
    with Sharded(tmp_path, 3, nodes=1) as groups:
        first, _, third = groups.start().create("0-16383", "none", "none").addresses()
        succeeds("backup", "--one-group", third, tmp_path / "backup")

        async def watch(tool, found, _title):
            monkeypatch.undo()
            restore(groups[3], tmp_path / "backup")
            groups[3].start()
            return await all_groups(tool, found[1])

        monkeypatch.setattr(plans, "watch", watch)
        refused = in_process("shard", "move", first, "--slots", "0", "--to", 2)
        assert (refused.returncode, "shard repair" in refused.stderr) == (2, True)


def test_a_group_that_is_taken_back_keeps_its_place_against_its_abandoned_replacement(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups, Cluster(tmp_path / "new", nodes=1, settings=PATIENT) as new:
        first, second = groups.start().create("none", "0-16383").addresses()
        present, old = server(groups, 2), Server(host=LOOPBACK, port=new.nodes[1].client_port)
        succeeds("backup", first, tmp_path / "backup")
        groups[2].kill(1)
        restore(new.start(), tmp_path / "backup" / "group-2.backup")
        new.start()
        succeeds("shard", "repair", first, old.address, "--yes")
        new.kill(1)
        restore(groups[1], tmp_path / "backup" / "group-1.backup")
        groups.start()
        eventually(lambda: in_process("shard", "repair", first, second, "--yes").returncode == 0)
        new.launch(1)
        new.wait_listening(1)
        eventually(lambda: any(describe(each, is_current=True).is_replaced for each in (old, present)))
        assert not describe(present).is_replaced
