"""What the operator has accepted about a backup directory, so that it is no longer a problem.

    .accepted-HISTORY-N.json         what node N has found lost at the last answer, of all nodes
    .accepted-HISTORY-BACKUP.last    no backup need follow this one
    .accepted-data-disk              the directory may be on the disk of a node's data

A file names backups, not a period. So the later loss of any other backup counts, even of an older one, and so
does a second stop. The last file lies on the disk that it is about, so it is out of sight if a mount goes.
All functions block.
"""

import re
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

import msgspec

from respraft.backup.paths import BackupPath
from respraft.backup.promises import Loss

DATA_DISK: Final = ".accepted-data-disk"

_NAME: Final = re.compile(r"\.accepted-([0-9a-f]{16})-[0-9]{1,20}\.json")


def note_losses(directory: BackupPath, history: str, node_id: int, losses: list[Loss]) -> None:
    """Raises OSError."""
    (directory / f".accepted-{history}-{node_id}.json").write_bytes(msgspec.json.encode(losses))


def end_note(last: BackupPath, history: str) -> BackupPath:
    """Return the file which says that a history ends with this backup on purpose."""
    return last.parent / f".accepted-{history}-{last.name}.last"


def note_end(last: BackupPath, history: str) -> None:
    """Raises OSError."""
    end_note(last, history).write_bytes(b"")


def accepted_losses(files: Iterable[BackupPath]) -> defaultdict[tuple[str, int], list[Loss]]:
    """Return them by history and node. A file that cannot be read accepts nothing."""
    accepted: defaultdict[tuple[str, int], list[Loss]] = defaultdict(list)
    for file in files:
        if found := _NAME.fullmatch(file.name):
            with suppress(OSError, msgspec.DecodeError, UnicodeError):
                for loss in msgspec.json.decode(file.read_bytes(), type=list[Loss]):
                    accepted[found[1], loss.node_id].append(loss)
    return accepted
