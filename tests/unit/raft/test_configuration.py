"""Configurations: members, changes and encoding."""

import msgspec
import pytest
from msgspec.structs import replace

from respraft.raft.configuration import Change, Configuration, Member, Recovery
from tests.unit.raft.cluster import configuration_of


def test_every_other_member_and_old_voter_receives_the_log() -> None:
    assert configuration_of([1, 2, 3], learners=[4, 5]).peers_of(2) == (1, 3, 4, 5)
    assert Configuration(configuration_of([3, 4, 5]).members, (1, 2, 3)).peers_of(3) == (1, 2, 4, 5)


def test_a_configuration_survives_its_encoding() -> None:
    members = (Member(1, "a:1", "b:2", 2**64 - 1, True), Member(7, "c:3", "d:4", 0, False))
    configuration = Configuration(members, (1, 2))
    assert Configuration.decode(configuration.encode()) == configuration
    assert configuration.member(7) == members[1]
    assert configuration.member(2) is None


def test_invalid_configurations_are_refused() -> None:
    good = configuration_of([1, 2]).encode()
    for damaged in (b"", good[:-1], good + b"\0", b"\xc1", msgspec.msgpack.encode([[[2, "", ""]]])):
        with pytest.raises(msgspec.DecodeError):
            Configuration.decode(damaged)


@pytest.mark.parametrize("ids", [(2, 1), (1, 1)])
def test_unsorted_or_repeated_ids_are_refused(ids: tuple[int, ...]) -> None:
    with pytest.raises(ValueError, match="sorted"):
        Configuration(tuple(Member(each, "", "", 0, True) for each in ids))


def test_a_configuration_of_an_earlier_release_is_read() -> None:
    configuration = configuration_of([1, 2, 3])
    fields = msgspec.msgpack.decode(configuration.encode())
    assert Configuration.decode(msgspec.msgpack.encode(fields[:6])) == configuration


def test_changes_of_removed_nodes_are_dropped_and_those_of_others_are_kept() -> None:
    changes = (Change(9, 1, 1), Change(2, 1, 1), Change(3, 4, 1))
    configuration = replace(configuration_of([1, 2, 3]), changes=changes, removed_ids=(9,))
    assert configuration.changes_with((3, 4, 2)) == (*changes[1:], Change(3, 4, 2))
    assert configuration.changes_with(None) == changes[1:]
    assert configuration.change((3, 4, 1)) == changes[2]
    assert configuration.change((3, 4, 2)) is None
    assert not configuration.may_be_forgotten((3, 1, 1))


def test_only_the_change_in_progress_is_marked_as_withdrawn() -> None:
    """A learner may ask for a change that also removes the learner itself. Its change is then dropped."""
    changes = (Change(2, 1, 1), Change(9, 1, 1))
    planned = replace(configuration_of([1, 2]), changes=changes, planned_voters=(1, 2, 3), removed_ids=(9,))
    assert planned.changes_with((1, 1, 1)) == (Change(2, 1, 1), Change(1, 1, 1))
    planned = replace(planned, removed_ids=())
    assert planned.changes_with(None) == (Change(2, 1, 1), Change(9, 1, 1, withdrawn=True))


def test_ancestors_are_stored_only_if_there_are_some_and_the_nearest_are_kept() -> None:
    plain = Configuration((), origin=20)
    assert len(msgspec.msgpack.decode(plain.encode())) == 7
    heir = Configuration((), origin=21, ancestors=tuple(range(20, 0, -1)))
    assert Configuration.decode(heir.encode()) == heir
    assert (plain.lineage(), heir.lineage()) == ((20,), tuple(range(21, 13, -1)))


def test_a_recovery_is_stored_behind_the_fields_of_older_releases() -> None:
    heir = Configuration((), origin=21, ancestors=(20,), recoveries=(Recovery(20, 4, True, 1234),))
    assert Configuration.decode(heir.encode()) == heir
    assert msgspec.msgpack.decode(heir.encode())[7:] == [[20], [[20, 4, True, 1234]]]
