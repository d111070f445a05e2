"""Majorities, and which configuration counts (Raft paper, section 6; trap 8)."""

import itertools

import pytest

from respraft.raft.configuration import Configuration
from respraft.raft.quorum import ConfigurationHistory, Quorum
from tests.unit.raft.cluster import configuration_of


def joint(new: range, old: range) -> Quorum:
    return Quorum(Configuration(configuration_of(new).members, tuple(old)))


@pytest.mark.parametrize(("voters", "majority"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)])
def test_trap_8_a_majority_is_more_than_half(voters: int, majority: int) -> None:
    quorum = Quorum(configuration_of(range(1, voters + 1)))
    for count in range(voters + 1):
        for ids in itertools.combinations(range(1, voters + 1), count):
            assert quorum.has_quorum(ids) == (count >= majority)
            match = dict.fromkeys(ids, 9)
            assert quorum.committed_index(match) == (9 if count >= majority else 0)


@pytest.mark.parametrize("voters", range(1, 8))
def test_committed_index_is_the_highest_that_a_majority_has_reached(voters: int) -> None:
    quorum = Quorum(configuration_of(range(1, voters + 1)))
    for numbers in itertools.product(range(3), repeat=voters):
        match = dict(enumerate(numbers, 1))
        reached = [
            number
            for number in range(3)
            if quorum.has_quorum([voter for voter in match if match[voter] >= number])
        ]
        assert quorum.committed_index(match) == max(reached)


def test_learners_and_unknown_nodes_are_not_counted() -> None:
    quorum = Quorum(configuration_of([1, 2, 3], learners=[4, 5]))
    assert quorum.voters == (1, 2, 3)
    assert not quorum.has_quorum([1, 4, 5, 9])
    assert quorum.committed_index({1: 8, 4: 8, 5: 8, 9: 8}) == 0


def test_a_joint_configuration_needs_both_majorities() -> None:
    quorum = joint(range(3, 6), range(1, 4))
    assert quorum.voters == (1, 2, 3, 4, 5)
    assert not quorum.has_quorum([3, 4, 5])
    assert not quorum.has_quorum([1, 2, 3])
    assert quorum.has_quorum([1, 3, 4])
    assert quorum.committed_index({1: 5, 2: 4, 3: 9, 4: 9, 5: 9}) == 5
    assert quorum.committed_index({1: 9, 2: 9, 3: 9, 4: 7, 5: 1}) == 7


def test_without_voters_nothing_is_decided() -> None:
    quorum = Quorum(configuration_of([], learners=[1]))
    assert not quorum.has_quorum([1])
    assert quorum.committed_index({1: 9}) == 0


def test_without_a_configuration_nothing_is_decided() -> None:
    quorum = Quorum(None)
    assert quorum.voters == ()
    assert not quorum.has_quorum([1])
    assert quorum.committed_index({1: 9}) == 0


def test_the_newest_appended_configuration_counts_until_it_is_replaced() -> None:
    first, second, third = (configuration_of(range(1, size)) for size in (2, 3, 4))
    history = ConfigurationHistory(0, None)
    history.append(1, first)
    history.append(5, second)
    history.append(8, third)
    assert history.current == third
    history.truncate(8)
    assert history.current == second
    history.commit_to(5)
    history.truncate(6)
    assert history.current == second
    history.append(6, third)
    history.truncate(6)
    assert history.current == second
    assert history.quorum.voters == second.voters()


def test_the_first_configuration_can_be_replaced_too() -> None:
    history = ConfigurationHistory(0, None)
    history.append(1, configuration_of([1]))
    history.truncate(1)
    assert history.current is None
