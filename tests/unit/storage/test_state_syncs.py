"""What a state needs after a power failure is synced, and it opens on a file system without hard links."""

import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from respraft.storage.interface import StorageFailed
from respraft.storage.state import INGESTED_FILE
from tests.integration.cluster import REPOSITORY
from tests.unit.storage.test_state_copy import changed, checkpoint, opened, rows_of

__all__ = ["changed", "checkpoint"]

pytestmark = pytest.mark.requires_tool("strace")

PRELUDE: Final = """
import sys
from pathlib import Path
from respraft.storage.state import RocksStateStore
path = Path(sys.argv[1])
store = RocksStateStore(path / "state", write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)
"""


def traced(tmp_path: Path, code: str, *options: str) -> list[str]:
    """Open the state in `tmp_path` in another process, and run `code`. Return its system calls."""
    trace = tmp_path / "trace"
    program = [sys.executable, "-c", f"{PRELUDE}{code}\nstore.close()", str(tmp_path)]
    subprocess.run(["strace", "-fyqq", "-o", str(trace), *options, *program], cwd=REPOSITORY, check=True)
    return trace.read_text().splitlines()


def test_the_name_of_a_new_state_is_synced(tmp_path: Path) -> None:
    assert any(f"<{tmp_path}>" in call for call in traced(tmp_path, "", "-e", "trace=fsync"))


def test_a_copied_change_is_synced_before_its_ranges_are_deleted(changed: object, tmp_path: Path) -> None:
    """The directory of the workers may be on another file system, from which nothing can be renamed."""
    renames = "?rename,?renameat,renameat2"
    calls = traced(
        tmp_path,
        f"store.ingest(path / 'changes', {changed})",
        *("-P", str(tmp_path / "changes"), "-P", str(tmp_path / "state" / INGESTED_FILE)),
        *("-e", f"trace={renames},fsync,?link,linkat", "-e", f"inject={renames}:error=EXDEV"),
    )
    assert "INJECTED" in calls[0]
    assert "fsync(" in calls[1] and f"/{INGESTED_FILE}>" in calls[1]


def test_a_start_finishes_a_change_without_hard_links(
    changed: list[tuple[bytes, bytes]], tmp_path: Path
) -> None:
    (tmp_path / "unreadable").write_bytes(b"RocksDB refuses this file, so the change stops half-way.")
    with opened(tmp_path / "state") as store, pytest.raises(StorageFailed):
        store.ingest(tmp_path / "unreadable", changed)
    (tmp_path / "changes").replace(tmp_path / "state" / INGESTED_FILE)
    traced(tmp_path, "", "-e", "trace=?link,linkat", "-e", "inject=?link,linkat:error=EPERM")
    with opened(tmp_path / "state") as store:
        assert rows_of(store) == {b"bx": b"new"}
