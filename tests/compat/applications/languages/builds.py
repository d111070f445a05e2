"""Builds programs in `build/`, once for each state of their sources."""

import fcntl
import hashlib
import shutil
import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from tests.integration.cluster import REPOSITORY


def built(name: str, sources: Iterable[Path], command: Sequence[str]) -> Path:
    """Copy files and directories into `build/applications-NAME`, run a command there, and return that place.

    Nothing happens if the same command has succeeded with the same sources. What it produced earlier stays,
    so that a compiler can reuse it. Copies of sources that are gone do not.
    """
    home = REPOSITORY / "build" / f"applications-{name}"
    home.mkdir(parents=True, exist_ok=True)
    files = {
        str(file.relative_to(source.parent)): file
        for source in sources
        for file in (source, *source.rglob("*"))
        if file.is_file()
    }
    contents = sorted((path, file.read_bytes()) for path, file in files.items())
    digest = hashlib.sha256(repr((list(command), contents)).encode()).hexdigest()
    stamp, copies = home / ".built", home / ".copies"
    with (home / "lock").open("w") as others:
        fcntl.flock(others, fcntl.LOCK_EX)  # Tests run in several processes.
        if stamp.exists() and stamp.read_text() == digest:
            return home
        stamp.unlink(missing_ok=True)
        for path in copies.read_text().splitlines() if copies.exists() else ():
            (home / path).unlink(missing_ok=True)
        copies.write_text("\n".join(files))
        for path, file in files.items():
            (home / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, home / path)
        subprocess.run(command, cwd=home, stdout=sys.stderr, check=True)
        stamp.write_text(digest)
    return home
