"""The tools of a sharded cluster work where the addresses in the map do not, and warn of unsafe settings."""

from respraft.cli.shard.groups import describe, send
from respraft.keyspace.shard_map import Plan, SlotRange
from tests.integration.commands import in_process
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.test_sharded_rescue import KEYS, replies, served, server, succeeds


def test_the_tools_use_the_given_addresses_if_the_announced_ones_lead_nowhere(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        groups.start()
        for number, port in enumerate(free_ports(2), start=1):
            groups[number].kill(1)
            groups[number].configure(1, client={"announce": f"{LOOPBACK}:{port}"})
        first, second = groups.start().addresses()
        nodes, both = [server(groups, 1), server(groups, 2)], f"{first},{second}"
        eventually(lambda: all(describe(each).card.nodes[0].client != each.address for each in nodes))
        replies(nodes[0], "SET", "v")
        succeeds("shard", "enable", first)
        succeeds("shard", "add", first, second)
        succeeds("shard", "rebalance", both)
        assert "cannot reach it" not in in_process("shard", "status", both).stdout
        succeeds("backup", both, tmp_path / "backup")
        assert f"{len(KEYS)} keys" in succeeds("export", both, tmp_path / "all.rdb")
        succeeds("shard", "drain", second, first, 2)
        assert served(groups) == [[b"v"]] * len(KEYS)
        succeeds("shard", "remove", both, 2)


def test_a_repair_tells_groups_that_have_all_moved_where_the_others_are(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        groups.start().create("0-16383", "none")
        groups[2].kill(1)
        send(server(groups, 1), "PLAN", Plan((SlotRange(0, 99, 2),)))
        groups[1].kill(1)
        for group in groups.groups.values():
            group.move(1)
            group.configure(1)
            group.launch(1)
            group.wait_listening(1)
        nodes = server(groups, 1), server(groups, 2)
        eventually(lambda: all(describe(each).card.nodes[0].client == each.address for each in nodes))
        assert "Group 2 has new addresses" in succeeds("shard", "repair", *groups.addresses(), "--dry-run")
        assert describe(nodes[0]).map.cards[2].nodes[0].client != nodes[1].address
        assert "Repaired" in succeeds("shard", "repair", *groups.addresses())
        for node in nodes:
            assert [card.nodes[0].client for card in describe(node).map.cards.values()] == groups.addresses()
        eventually(lambda: describe(nodes[1]).map.count_slots(2) == 100)  # The plan goes on.


def test_create_enable_and_status_warn_of_a_group_without_node_sharded(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups:
        groups[1].configure(1, node={"sharded": True})
        first, second = groups.start().addresses()
        for words in (("create", first, second), ("status", first), ("enable", second, "--json")):
            ended = in_process("shard", *words)
            assert (ended.returncode, "sharded = true on each node of group 2." in ended.stderr) == (0, True)
        assert not in_process("shard", "enable", first).stderr
