"""Nodes that differ are noticed, a minority heals itself, and nodes that are right are left alone."""

import itertools
import time
from dataclasses import make_dataclass

import pytest

import respraft
from respraft.testing import Cluster
from tests.integration.eventually import eventually
from tests.integration.library.machines import Bank, has_failed

EVERY_SECOND = respraft.StorageConfig(compare_interval_s=1)


def wrong_by(*errors):
    """Return a factory of banks that add so much more to the account "odd", and keep that from `slip`."""
    left = iter(errors)

    def make():
        error = next(left)

        class Wrong(Bank):
            def add(self, context, account: str, amount: int) -> int:
                return super().add(context, account, amount + error * (account == "odd"))

            @respraft.write
            def slip(self, context) -> None:
                self.add(context, "odd", 10)

        return Wrong()

    return make


def odd(cluster):
    return [node.call(Bank.balance, "odd") for node in cluster]


@pytest.mark.parametrize("leads", [False, True])
def test_a_node_with_a_wrong_result_copies_the_state_of_the_others(leads):
    with Cluster(wrong_by(0, 0, 1)) as cluster:
        if (cluster.leader() == 3) != leads:
            cluster[cluster.leader()].transfer_leadership(3 if leads else 1)
        cluster[1].call(Bank.add, "odd", 10)
        eventually(lambda: odd(cluster) == [10] * 3)
        cluster.assert_same()
        assert not cluster[3].status().diverged


def test_a_wrong_state_behind_equal_results_is_found_by_its_hash():
    with Cluster(wrong_by(0, 0, 1), storage=EVERY_SECOND) as cluster:
        cluster[1].call(wrong_by(0)().slip)
        eventually(lambda: odd(cluster) == [10] * 3)


def test_a_node_that_is_wrong_three_times_stops():
    with Cluster(wrong_by(0, 0, 1)) as cluster:
        for total in (10, 20):
            cluster[1].call(Bank.add, "odd", 10)
            eventually(lambda total=total: odd(cluster) == [total] * 3)
        cluster[1].call(Bank.add, "odd", 10)
        assert "3 times within an hour" in str(eventually(lambda: has_failed(cluster[3])))
        assert cluster[2].call(Bank.balance, "odd") == 30


@pytest.mark.parametrize("errors", [(0, 1), (0, 1, 2)])
def test_without_a_majority_all_go_on_and_report_it_until_one_discards_its_state(errors, caplog):
    with Cluster(wrong_by(*errors), size=len(errors), storage=EVERY_SECOND) as cluster:
        cluster[1].call(Bank.add, "odd", 10)
        eventually(lambda: all(node.status().diverged for node in cluster))
        assert odd(cluster) == [10 + each for each in errors]
        assert any(each.levelname == "CRITICAL" and "no majority" in each.message for each in caplog.records)
        with pytest.raises(AssertionError, match="nodes 1 and 2 differ in balances"):
            cluster.assert_same()
        if cluster.leader() != 1:
            cluster[cluster.leader()].transfer_leadership(1)
        cluster[2].discard_state()
        eventually(
            lambda: odd(cluster) == [10] * len(errors) and not any(node.status().diverged for node in cluster)
        )


def test_a_change_without_a_version_is_noticed_after_the_last_restart():
    class Counting(Bank):
        def __init__(self):
            super().__init__()
            self.calls = 0

        def add(self, context, account: str, amount: int) -> int:
            self.calls += 1
            return super().add(context, account, amount)

    with Cluster(Bank) as cluster:
        for node_id in (1, 2, 3):
            cluster.restart(node_id, Counting)
            cluster[node_id].call(Bank.add, "ada", 1)
        eventually(lambda: all(node.status().diverged for node in cluster))


def test_a_changed_default_of_a_field_is_no_alarm(caplog):
    def with_default(retries):
        job = make_dataclass("Job", [("retries", int, retries)])

        class Jobs(respraft.Machine):
            @respraft.write
            def make(self, context) -> job:
                return job(0)

        return Jobs

    with Cluster(old := with_default(0)) as cluster:
        cluster.restart(1, with_default(3))
        cluster[1].call(old.make)
        values = lambda: {node._node._viewed().replica.fingerprints.value for node in cluster}  # noqa: E731
        eventually(lambda: cluster[1].call(old.make) and len(values()) == 1 and values() != {0})
    assert "differs" not in caplog.text


def test_the_only_node_keeps_its_state():
    with Cluster(Bank, size=1) as cluster:
        with pytest.raises(respraft.ChangeRefused, match="no other node leads"):
            cluster[1].discard_state()
        assert cluster[1].call(Bank.add, "ada", 1) == 1


def test_a_command_with_bytes_that_fails_on_one_node_is_noticed():
    numbers = itertools.count(1)

    def make():
        fails = next(numbers) == 3

        class Counter(respraft.Machine):
            value = 0

            def apply(self, command, context):
                if fails:
                    raise PermissionError
                self.value += 1

        return Counter()

    def values():
        try:
            return [node.read(b"value") for node in cluster]
        except respraft.Loading:
            return None

    with Cluster(make) as cluster:
        cluster[1].write(b"")
        eventually(lambda: values() == [1, 1, 1])


def test_a_program_of_an_earlier_release_only_gets_a_warning_for_what_belongs_to_one_node(caplog):
    names = iter("aab")

    class Local(respraft.Machine):
        def __init__(self):
            self.name = next(names)

        def apply(self, command, context):
            return time.perf_counter_ns()

    with Cluster(Local, storage=EVERY_SECOND) as cluster:
        eventually(lambda: cluster[1].write(b"") and caplog.text.count("node 3 has other attributes") > 6)
        assert [node.read(b"name") for node in cluster] == ["a", "a", "b"]
    assert [each.message for each in caplog.records if each.levelname == "CRITICAL"] == []


def test_results_of_another_type_are_no_alarm_in_a_rolling_upgrade(caplog):
    class Quiet(Bank):
        def add(self, context, account: str, amount: int) -> None:
            super().add(context, account, amount)

    with Cluster(Bank) as cluster:
        for node_id in (1, 2, 3):
            cluster.stop(node_id)
            cluster[node_id % 3 + 1].call(Bank.add, "ada", 1)
            cluster.restart(node_id, Quiet)
            cluster[node_id].call(Bank.add, "ada", 1)
        series = lambda: {node._node._viewed().replica.fingerprints.since for node in cluster}  # noqa: E731
        eventually(lambda: len(series()) == 1 and series() != {0}, what="the nodes compare again")
        cluster.assert_same()
    assert "differs" not in caplog.text
