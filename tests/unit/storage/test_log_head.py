"""The rules for the head and the identity of a log. A mistake of the Raft core never reaches the disk."""

from typing import Final

import pytest

from respraft.raft.message import Entry, HardState, SnapshotPoint
from respraft.storage.interface import NodeIdentity, WrongDirectory
from respraft.storage.log_head import Head, after_append, after_cut, after_install, identity_at_start
from respraft.testing import entry

HEAD: Final = after_append(Head(), HardState(5, 2, 4), [entry(index) for index in range(1, 10)])
"""Entries 1 to 9 of term 1, of which 4 are committed, in term 5 with a vote for node 2."""


@pytest.mark.parametrize(
    ("hard_state", "entries", "problem"),
    [
        (HardState(5, 2, 4), [entry(11)], "gap"),
        (HardState(5, 2, 4), [entry(10), entry(12)], "gap"),
        (HardState(4, 2, 4), [], "term goes back"),
        (HardState(5, 3, 4), [], "vote"),
        (HardState(5, 2, 10), [], "commit index 10"),
        (HardState(5, 2, 4), [entry(10, 6)], "an entry of term 6"),
        (HardState(6, 2, 4), [entry(4, 6)], "is committed"),
    ],
)
def test_an_append_that_breaks_a_rule_of_raft(
    hard_state: HardState, entries: list[Entry], problem: str
) -> None:
    with pytest.raises(AssertionError, match=problem):
        after_append(HEAD, hard_state, entries)


def test_only_committed_entries_are_removed() -> None:
    assert after_cut(HEAD, SnapshotPoint(4, 1, 7)).base() == SnapshotPoint(4, 1, 7)
    with pytest.raises(AssertionError, match="entry 5 is not committed"):
        after_cut(HEAD, SnapshotPoint(5, 1, 7))
    with pytest.raises(AssertionError, match="entry 10 is not in the log"):
        after_cut(HEAD, SnapshotPoint(10, 1, 7))


@pytest.mark.parametrize(
    ("hard_state", "point", "state_number", "problem"),
    [
        (HardState(5, 2, 20), SnapshotPoint(20, 4, 0), 1, "not newer than 1"),
        (HardState(5, 2, 0), SnapshotPoint(0, 0, 0), 2, "older than the log"),
        (HardState(5, 2, 19), SnapshotPoint(20, 4, 0), 2, "commit index 19"),
        (HardState(5, 2, 20), SnapshotPoint(20, 6, 0), 2, "state of term 6 in term 5"),
        (HardState(5, 3, 20), SnapshotPoint(20, 4, 0), 2, "vote"),
    ],
)
def test_an_install_that_breaks_a_rule_of_raft(
    hard_state: HardState, point: SnapshotPoint, state_number: int, problem: str
) -> None:
    with pytest.raises(AssertionError, match=problem):
        after_install(HEAD, hard_state, point, state_number)


def test_a_new_log_belongs_to_the_first_node_that_starts_with_it() -> None:
    identity = identity_at_start(NodeIdentity(), 3, "demo", incarnation=17)
    assert identity == NodeIdentity(3, "demo", 17, 1)
    assert identity_at_start(identity, 3, "demo") == NodeIdentity(3, "demo", 17, 2)
    assert identity_at_start(identity, 0, "") == NodeIdentity(3, "demo", 17, 2)


@pytest.mark.parametrize(("node_id", "cluster_id"), [(4, "demo"), (3, "other"), (0, "other")])
def test_no_other_node_starts_with_a_log(node_id: int, cluster_id: str) -> None:
    with pytest.raises(WrongDirectory, match=r"node 3 of cluster 'demo'"):
        identity_at_start(NodeIdentity(3, "demo", 17, 1), node_id, cluster_id)


def test_a_log_without_an_id_accepts_one_from_the_configuration() -> None:
    waiting = identity_at_start(NodeIdentity(), 0, "demo", incarnation=17)
    assert identity_at_start(waiting, 4, "demo").node_id == 4


@pytest.mark.parametrize("node_id", [3, 4, 0])
def test_after_a_repair_the_configuration_may_name_the_old_id(node_id: int) -> None:
    repaired = NodeIdentity(4, "demo", 17, 1, replaces=3)
    assert identity_at_start(repaired, node_id, "demo").node_id == 4
    with pytest.raises(WrongDirectory):
        identity_at_start(repaired, 5, "demo")


def test_a_repaired_node_without_an_id_waits_for_a_new_one() -> None:
    assert identity_at_start(NodeIdentity(0, "demo", 17, 1, replaces=3), 3, "demo").node_id == 0
