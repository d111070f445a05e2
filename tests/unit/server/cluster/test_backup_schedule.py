"""When a node makes its next backup."""

import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, cast

import pytest

from respraft.config import BackupConfig
from respraft.server.cluster.backup_schedule import BackupSchedule
from respraft.storage.state_files import StateFiles

LAST = datetime(2026, 5, 1, 3, 0, 0, tzinfo=UTC)


def backups(directory: Path) -> BackupSchedule:
    return BackupSchedule(
        BackupConfig(directory=str(directory), interval_s=3600),
        snapshots=cast(Any, None),  # Nobody takes one.
        bytes_per_second=0,
        name=lambda: ("orders", 1),
        is_ready=lambda: True,
    )


def test_the_first_backup_is_due_at_once(tmp_path: Path) -> None:
    (tmp_path / "orders-node-2-2026-05-01T03-00-00Z.backup").touch()
    (tmp_path / "orders-node-1-2026-05-01T03-00-00Z.backup.partial").touch()
    assert backups(tmp_path).due_s(LAST) == 0
    assert backups(tmp_path / "missing").due_s(LAST) == 0


def test_the_next_backup_is_due_an_interval_after_the_last_one(tmp_path: Path) -> None:
    for name in ("2026-05-01T03-00-00Z", "2026-04-30T03-00-00Z"):
        (tmp_path / f"orders-node-1-{name}.backup").touch()
    assert backups(tmp_path).due_s(LAST + timedelta(minutes=10)) == 3000
    assert backups(tmp_path).due_s(LAST + timedelta(days=1)) < 0
    assert backups(tmp_path).due_s(LAST - timedelta(days=9)) == 3600, "the clock was set back"


@pytest.mark.parametrize("year", [2001, 2999], ids=["older", "the clock was set back"])
def test_the_backup_that_was_just_made_is_kept(tmp_path: Path, year: int) -> None:
    others = [tmp_path / f"orders-node-1-{year}-05-0{day}T03-00-00Z.backup" for day in range(1, 8)]
    for path in others:
        path.touch()
    schedule = backups(tmp_path)
    made = schedule._write([], StateFiles(tmp_path), threading.Event())
    assert set(schedule.known()) == {made, *others[1:]}
