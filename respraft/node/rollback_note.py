"""Keeps a proven rollback of the disk (`raft/rollback.py`) in a file, and tells the operator of it."""

import logging
from pathlib import Path
from typing import Final

from respraft.raft.message import Rollback
from respraft.replica.membership.membership import Membership
from respraft.storage.files import File
from respraft.storage.notes import Note

ROLLBACK_NOTE: Final = Note(
    File.ROLLED_BACK,
    Rollback,
    refusal="{path} is damaged: {error}. It says that this node has lost log entries. Run "
    "`respraft repair --rejoin --even-if-whole --config FILE` (or with the node's flags)",
)

_log: Final = logging.getLogger("respraft.node")


class RollbackNote:
    """The file `rolled-back` in the data directory. It exists while the node has no vote."""

    def __init__(self, data_dir: Path, membership: Membership) -> None:
        """Tell the core of a rollback that an earlier process has noted. Raises StartRefused and OSError."""
        self._path = data_dir / File.ROLLED_BACK
        self._membership = membership
        self._written = ROLLBACK_NOTE.read(data_dir)
        if self._written is not None:
            membership.rollback = self._written
            self._announce(self._written)

    def update(self) -> None:
        """Write or remove the file if the core's knowledge has changed."""
        before, now = self._written, self._membership.rollback
        if now is before:
            return
        self._written = now
        if now is None:
            _log.info("this node has regained the entries that it had lost, and votes again")
        elif not now.leader:
            return  # Peers have refused the directory, which has a note of its own.
        elif before is None:
            self._announce(now)
        try:
            if now is None:
                ROLLBACK_NOTE.remove(self._path.parent)
            else:
                ROLLBACK_NOTE.write(self._path.parent, now)
        except OSError as error:
            _log.error("cannot update %s: %s. Check the disk before you restart this node", self._path, error)

    def _announce(self, lost: Rollback) -> None:
        _log.error(
            "%s is an older copy: this node has confirmed entry %d to node %d, and has lost it. Its disk was "
            "rolled back to a snapshot, or has lost synced writes. The node does not vote until it has "
            "caught up, which it does by itself",
            self._path.parent,
            lost.index,
            lost.leader,
        )
