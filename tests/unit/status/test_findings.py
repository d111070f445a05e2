"""The names and severities of the findings about prepared reports."""

from dataclasses import replace

import pytest

from respraft.backup.points import Point, Share, Stamp
from respraft.monitoring.backup_findings import FIRST_BACKUP_MS
from respraft.monitoring.diagnosis import judge
from respraft.monitoring.setting_findings import ROTATION_MS
from respraft.services.backups.unsaved_slots import unsaved_slots
from respraft.status.findings import Kind
from respraft.status.node_view import STOPPED, BackupStatus
from respraft.status.risks import BACKUPS_STOPPED, KEEPS_ONE, NO_BACKUPS
from tests.unit.monitoring.test_diagnosis import NODES

SAVED = BackupStatus(0, 60_000)
UNSAVED = BackupStatus(None, 60_000)


def found(*changes):
    """Judge three nodes, of which the first ones differ from a healthy one."""
    nodes = [replace(node, **each) for node, each in zip(NODES, (*changes, {}, {}), strict=False)]
    kinds = {each.kind for each in judge(nodes).found} - {Kind.RESTORABLE}
    return {kind.label: kind.severity for kind in kinds}


@pytest.mark.parametrize(
    ("field", "name"), [("data_differed", "data_differed"), ("had_internal_error", "internal_error")]
)
def test_a_fault_that_is_over_is_a_note(field, name):
    assert found({field: True}) == {name: "note"}


def test_a_first_backup_that_never_comes_is_a_problem():
    late = {"backups": UNSAVED, "unsaved_ms": FIRST_BACKUP_MS + 1}
    assert found({"backups": UNSAVED}) == {"no_backup_yet": "note"}
    assert found(late) == {"nothing_restorable": "problem"}
    assert found(late, {"backups": SAVED}) == {}


def test_a_new_member_without_a_map_does_not_void_the_backups_of_its_group():
    assert found({"backups": SAVED}, {"standing": "without_map"}) == {}


def test_the_backups_of_one_node_are_enough():
    none = {"risks": (NO_BACKUPS,)}
    assert found(none) == {"no_backups": "note"}
    assert found(none, {"backups": SAVED}) == {}
    assert found(none, {"state": STOPPED}) == {"node_stopped": "problem"}


def test_backups_have_stopped_when_the_last_node_makes_none():
    stopped = {"risks": (NO_BACKUPS, BACKUPS_STOPPED)}
    assert found(stopped) == {"backups_stopped": "problem"}
    assert found(stopped, {"backups": SAVED}) == {}


def test_each_node_needs_another_disk_for_its_backups():
    beside = {"backups": replace(SAVED, on_data_disk=True)}
    assert found(beside, {"backups": SAVED}) == {"backups_on_data_disk": "problem"}


def test_the_archive_of_one_node_is_enough():
    archive = {"backups": replace(SAVED, archives=True)}
    short = archive | {"risks": (KEEPS_ONE,)}
    assert found(short, {"backups": SAVED}) == {"archive_not_kept": "note"}
    assert found(short, archive) == {}


def test_only_slots_that_have_arrived_since_the_backup_are_unsaved():
    backup = Point("", Stamp(1, 1), 1, 0, Share("name", 1, ((0, 99, 1),), {}))
    assert unsaved_slots(Share("name", 1, ((0, 49, 1),), {}), backup) == 0
    assert unsaved_slots(Share("name", 1, ((50, 109, 2), (16383, 16383, 3)), {}), backup) == 11


def test_moved_slots_are_unsaved_until_a_backup_or_an_archive_has_them():
    lacking = replace(SAVED, unsaved_slots=5)
    assert found({"backups": lacking}, {"backups": UNSAVED}) == {"slots_unsaved": "note"}
    assert found({"backups": lacking}, {"backups": SAVED}) == {}
    assert found({"backups": replace(lacking, archives=True)}) == {}


def test_the_first_upgraded_node_says_that_the_way_back_will_close():
    old, new = {"level": 6, "level_max": 6}, {"level": 6, "level_max": 7}
    assert found(new, old, old) == {"upgrade_not_held": "note"}
    for others in ((old, old | {"held_level": 6}), (old, {"state": STOPPED}), (new, new)):
        assert "upgrade_not_held" not in found(new, *others)


def test_a_change_of_the_password_is_a_problem_only_if_it_is_left_unfinished():
    assert found({"old_password_ms": ROTATION_MS}) == {"password_changed": "note"}
    assert found({"old_password_ms": ROTATION_MS + 1}) == {"password_outdated": "problem"}
