"""Rolling upgrades of a program's code: old code stops or is refused, and never diverges."""

import sys
import threading
from dataclasses import dataclass

import pytest
import redis

import respraft
from respraft.testing import Cluster
from tests.integration.eventually import eventually
from tests.integration.library.machines import Bank, Memo, alone, has_failed
from tests.integration.ports import LOOPBACK, free_ports


@dataclass
class LongerMemo(Memo):
    urgent: bool = False


class Extended(Bank):
    """Has only additions."""

    def __init__(self):
        super().__init__()
        self.closed = []

    @respraft.write(redis="BANK.ADD")
    def add(self, context, account: str, amount: int, times: int = 1) -> int:
        return super().add(context, account, amount * times)

    @respraft.write(redis="BANK.CLOSE")
    def close(self, context, account: str) -> int:
        self.closed.append(account)
        return self.balances.pop(account, 0)


class Urgent(Bank):
    def note(self, context, memo: LongerMemo) -> list[LongerMemo]:
        return super().note(context, memo)


class Cents(Bank, version=2):
    @respraft.upgrade(to=2)
    def use_cents(self, context):
        self.balances = {name: 100 * each for name, each in self.balances.items()}

    def add(self, context, account: str, amount: int) -> int:
        return super().add(context, account, amount * (100 if context.version >= 2 else 1))


class OnlyCents(Cents, oldest_version=2):
    pass


class Faulty(Cents):
    def use_cents(self, context):
        super().use_cents(context)
        raise ValueError("half done")


def restart_all(cluster, machine, **settings):
    for node_id in (1, 2, 3):
        cluster.restart(node_id, machine, **settings)


def balances(cluster):
    return [node.call(Bank.balance, "ada") for node in cluster]


@pytest.mark.quick
def test_additions_are_refused_until_all_members_have_them():
    with Cluster(Bank) as cluster:
        cluster[1].call(Bank.add, "ada", 1)
        cluster.restart(1, Extended)
        cluster.restart(2, Extended)
        assert cluster[1].call(Extended.add, "ada", 1) == 2
        for method, args in ((Extended.close, ("ada",)), (Extended.add, ("ada", 1, 2))):
            with pytest.raises(respraft.NotUpgraded, match="node 3 has other code"):
                cluster[1].call(method, *args)
        with redis.Redis.from_url(f"redis://{cluster.addresses[0]}") as client:
            for words in (("BANK.CLOSE", "ada"), ("BANK.ADD", "ada", 1, 2)):
                with pytest.raises(redis.ResponseError, match="NOTUPGRADED"):
                    client.execute_command(*words)
        cluster.stop(3)
        with pytest.raises(respraft.NotUpgraded, match="node 3 is not connected"):
            cluster[1].using(timeout=2).call(Extended.close, "ada")
        cluster.restart(3, Extended)
        assert [cluster[3].call(Extended.add, "ada", 1, 2), cluster[2].call(Extended.close, "ada")] == [4, 4]
        cluster.assert_same()


def test_a_new_field_is_never_dropped_and_older_clients_go_on(caplog):
    with Cluster(Bank) as cluster, respraft.Client(Bank, cluster.addresses) as old:
        cluster.restart(1, Urgent)
        with pytest.raises(respraft.NotUpgraded, match="note.memo"):
            cluster[1].call(Urgent.note, LongerMemo("a", urgent=True))
        cluster[2].call(Bank.note, Memo("b"))
        cluster.restart(2, Urgent)
        cluster.restart(3, Urgent)
        old.call(Bank.note, Memo("c"))
        memos = cluster[3].call(Urgent.note, LongerMemo("d", urgent=True))
        assert [(each.text, each.urgent) for each in memos] == [("b", False), ("c", False), ("d", True)]
        cluster.assert_same()
    assert "differs" not in caplog.text


def test_a_version_changes_behaviour_at_one_entry_while_calls_go_on(caplog):
    totals, is_done = [], threading.Event()

    def add():
        while not is_done.is_set():
            try:
                totals.append(client.call(Bank.add, "ada", 1))
            except respraft.OutcomeUnknown:  # It has met a node that was closing its port.
                totals.append(None)

    with Cluster(Bank) as cluster, respraft.Client(Bank, cluster.addresses, timeout=60) as client:
        (adding := threading.Thread(target=add)).start()
        try:
            for node_id in (1, 2, 3):
                assert cluster[node_id].status().version == 1
                cluster.restart(node_id, Cents)
                eventually(lambda count=len(totals): len(totals) > count + 2)  # noqa: B008
        finally:
            is_done.set()
            adding.join()
        assert [node.status().version for node in cluster] == [2, 2, 2]
        assert len(totals) - totals.count(None) <= balances(cluster)[0] / 100 <= len(totals)
        cluster.assert_same()
        with pytest.raises(respraft.StartRefused, match="uses version 2 .* but Bank has version 1"):
            cluster.restart(1, Bank)
        cluster.restart(1, OnlyCents)
        cluster.assert_same()
    assert "differs" not in caplog.text


def test_version_max_keeps_the_way_back():
    with Cluster(Bank) as cluster:
        cluster[1].call(Bank.add, "ada", 1)
        restart_all(cluster, Cents, version_max=1)
        assert cluster[1].call(Bank.add, "ada", 1) == 2
        cluster.restart(1, Bank)
        with pytest.raises(
            respraft.StartRefused, match="state has version 1, but OnlyCents has oldest_version=2"
        ):
            cluster.restart(1, OnlyCents, version_max=0)
        restart_all(cluster, Cents, version_max=0)
        assert balances(cluster) == [200] * 3


def test_a_new_cluster_runs_no_upgrade_and_one_node_upgrades_before_its_first_call(tmp_path):
    with alone(Faulty(), tmp_path / "new") as node:
        assert (node.call(Bank.add, "ada", 1), node.status().version) == (100, 2)
    for machine, total in ((Bank, 1), (Cents, 200)):
        with alone(machine(), tmp_path / "old") as node:
            assert node.call(Bank.add, "ada", 1) == total
            with pytest.raises(respraft.CommandError):
                node.call(Bank.crash)  # Its undo repeats the upgrade.
            assert node.call(Bank.balance, "ada") == total


def test_an_upgrade_that_fails_is_undone_and_waits_until_no_member_has_it(caplog):
    with Cluster(Bank) as cluster:
        cluster[1].call(Bank.add, "ada", 1)
        restart_all(cluster, Faulty)
        assert balances(cluster) == [1] * 3
        assert "the upgrade to version 2 raised an exception" in caplog.text
        cluster.restart(1, Cents)
        cluster.restart(2, Cents)
        assert balances(cluster) == [1] * 3
        cluster.restart(3, Cents)
        assert balances(cluster) == [100] * 3


def test_a_node_that_has_gone_back_stops_at_a_call_that_it_lacks():
    with Cluster(Extended) as cluster:
        cluster.restart(3, Bank)
        assert cluster[3].call(Bank.add, "ada", 1) == 1
        assert cluster[1].call(Extended.close, "ada") == 1
        assert "a call of close, which the code of this node lacks" in str(
            eventually(lambda: has_failed(cluster[3]))
        )
        cluster.restart(3, Extended)
        assert balances(cluster) == [0] * 3


def test_all_nodes_can_go_back_while_the_calls_have_the_earlier_form():
    with Cluster(Bank) as cluster, respraft.Client(Bank, cluster.addresses) as old:
        restart_all(cluster, Urgent)
        for node_id in (1, 2, 3):
            cluster.stop(node_id)
            old.call(Bank.note, Memo("while it is down"))
            cluster.restart(node_id, Bank)
        assert [len(node.call(Bank.note, Memo("a"))) for node in cluster] == [4, 5, 6]


def test_a_node_that_has_gone_back_stops_if_the_newer_type_may_refuse_its_call():
    @dataclass
    class Numbered:
        text: str
        due: int = 0

    class Changed(Bank):
        def note(self, context, memo: Numbered) -> None: ...

    with Cluster(Bank) as cluster:
        restart_all(cluster, Changed)
        cluster.restart(1, Bank)
        with pytest.raises(respraft.NodeFailed, match="note.memo"):
            cluster[1].call(Bank.note, Memo("a"))


def test_version_max_does_not_relabel_the_state_of_a_new_cluster(tmp_path):
    for version_max in (1, 0):
        with alone(GiftInCents(), tmp_path, version_max=version_max) as node:
            assert (node.call(Bank.balance, "ada"), node.status().version) == (500, 2)


def test_code_that_lacks_a_class_of_the_state_is_refused(tmp_path, monkeypatch):
    class Limited(Bank):
        def __init__(self):
            super().__init__()
            self.limits = LongerMemo("a")

    for total, machine in enumerate((Bank, Limited, Limited), 1):
        with alone(machine(), tmp_path) as node:
            assert node.call(Bank.add, "ada", 1) == total
    monkeypatch.delattr(sys.modules[__name__], "LongerMemo")
    with pytest.raises(respraft.StartRefused, match="attribute limits needs the class .*LongerMemo"):
        alone(Bank(), tmp_path).start()


def test_a_method_that_no_quorum_has_any_more_is_refused_again():
    with Cluster(Extended) as cluster:
        cluster[1].call(Extended.close, "ada")
        cluster.restart(2, Bank)
        cluster.restart(3, Bank)
        with pytest.raises(respraft.NotUpgraded):
            cluster[1].call(Extended.close, "ada")
        assert balances(cluster) == [0] * 3


class Gift(Bank):
    def __init__(self):
        super().__init__()
        self.balances["ada"] = 5


class GiftInCents(Cents):
    def __init__(self):
        super().__init__()
        self.balances["ada"] = 500


def test_founders_with_different_versions_begin_at_the_lowest():
    with Cluster([GiftInCents(), Gift(), GiftInCents()].pop) as cluster:
        assert balances(cluster) == [5] * 3
        cluster.restart(2, GiftInCents)
        assert balances(cluster) == [500] * 3


def test_a_new_member_with_newer_code_begins_with_a_snapshot(tmp_path):
    first, second = [respraft.Member(n, f"{LOOPBACK}:{port}") for n, port in enumerate(free_ports(2), 1)]
    settings = respraft.Configuration(id=2, directory=tmp_path / "2", peer_listen=second.peer, join=[first])
    with alone(Gift(), tmp_path / "1", members=[first]) as old, respraft.Node(GiftInCents(), settings) as new:
        old.call(Bank.add, "ada", 1)
        old.set_members([first, second])
        assert (new.call(Bank.balance, "ada"), new.status().version) == (6, 1)
        assert new.status().first_index > 1
        old.set_members([second])
        eventually(lambda: new.call(Bank.balance, "ada") == 600)
