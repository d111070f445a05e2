"""A restore that fails removes what it has written, and nothing else."""

import io
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from respraft.backup.archive import BadBackup, opened
from respraft.backup.restore import restore
from respraft.config import NodeConfig
from respraft.storage.directory import DataDirectory
from respraft.storage.interface import DirectoryInUse
from tests.unit.backup.test_archive import packed
from tests.unit.node.test_startup import CONFIG


def restore_to(data: Path) -> None:
    with opened(io.BytesIO(packed())) as backup:
        restore(backup, replace(CONFIG, node=NodeConfig(id=1, data_dir=data)), int)


def test_a_restore_of_an_unusable_state_leaves_nothing(tmp_path: Path) -> None:
    with pytest.raises(BadBackup):
        restore_to(tmp_path / "data")
    assert not (tmp_path / "data").exists()


def test_a_restore_deletes_nothing_in_a_directory_that_another_process_has_locked(tmp_path: Path) -> None:
    with closing(DataDirectory(tmp_path)), pytest.raises(DirectoryInUse):
        restore_to(tmp_path)
    assert (tmp_path / "lock").exists()
