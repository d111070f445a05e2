"""How long a refusal of clients counts for the status."""

from respraft.replica.answer import Refusal
from respraft.status.recent_refusal import BUSY_LASTS_S, LASTS_S, RecentRefusal


class Node:
    def __init__(self) -> None:
        self.now_s = 0.0
        self.writes = 0
        self.refusal = RecentRefusal(lambda: self.now_s, lambda: self.writes)


def test_a_timeout_counts_until_a_write_succeeds_or_it_is_old() -> None:
    node = Node()
    node.refusal.note(Refusal.OUTCOME_UNKNOWN)
    assert node.refusal.name == "OUTCOME_UNKNOWN"
    node.writes += 1
    assert not node.refusal.name
    node.refusal.note(Refusal.OUTCOME_UNKNOWN)
    node.now_s += LASTS_S
    assert not node.refusal.name


def test_busy_counts_for_a_moment_although_other_writes_succeed() -> None:
    node = Node()
    node.refusal.note(Refusal.BUSY)
    node.writes += 1
    assert node.refusal.name == "BUSY"
    node.now_s += BUSY_LASTS_S
    assert not node.refusal.name


def test_a_refusal_of_another_kind_does_not_count() -> None:
    node = Node()
    node.refusal.note(Refusal.NOT_HANDED_OVER)
    assert not node.refusal.name
