"""A restart does not give a node whose disk was set back its vote."""

from pathlib import Path

import pytest

from respraft.node.rollback_note import RollbackNote
from respraft.storage.files import File
from respraft.storage.interface import StartRefused
from respraft.storage.rejoin import set_aside
from tests.unit.replica.membership.test_rollback import with_lost_write


def test_the_note_outlives_a_restart_and_ends_with_the_loss(tmp_path: Path) -> None:
    cluster, _, victim, _ = with_lost_write()
    RollbackNote(tmp_path, victim.replica.membership).update()
    lost = victim.core.rollback
    cluster.crash(victim.id)
    cluster.boot(victim)
    note = RollbackNote(tmp_path, victim.replica.membership)
    assert victim.core.rollback == lost

    cluster.lose = lambda _: False
    cluster.until(lambda: victim.core.rollback is None)
    note.update()
    assert not (tmp_path / File.ROLLED_BACK).exists()


def test_a_damaged_note_is_refused_until_a_repair_sets_it_aside(tmp_path: Path) -> None:
    membership = with_lost_write()[2].replica.membership
    (tmp_path / File.ROLLED_BACK).write_text("?")
    with pytest.raises(StartRefused, match="repair --rejoin"):
        RollbackNote(tmp_path, membership)
    set_aside(tmp_path)
    assert not (tmp_path / File.ROLLED_BACK).exists()
