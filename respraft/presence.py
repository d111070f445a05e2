"""Tells whether a file is there, and raises OSError if that cannot be known.

`Path.exists`, `is_file`, `is_dir` and `glob` take each error for "absent". Behind a failing mount or a closed
directory, a restore would then leave out the archive, and a node would take its disk for empty.
"""

import errno
import stat
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

_ABSENT: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def exists(path: Path) -> bool:
    """A link without a target does not exist."""
    return bool(_mode_of(path))


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_mode_of(path))


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_mode_of(path))


def matching(directory: Path, pattern: str) -> list[Path]:
    """Return the entries of a directory whose names match a shell pattern. A missing one has none."""
    entries = directory.iterdir() if is_dir(directory) else ()
    return [each for each in entries if fnmatchcase(each.name, pattern)]


def _mode_of(path: Path) -> int:
    """0: there is no such file."""
    try:
        return path.stat().st_mode
    except ValueError:  # The name has a NUL.
        return 0
    except OSError as error:
        if error.errno in _ABSENT:
            return 0
        raise
