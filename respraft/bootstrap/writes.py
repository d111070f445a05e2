"""Tells whether a client has ever written to a node that has founded a cluster alone.

Only without a write may such a node give its data up, and join another cluster. The log shows that. Before
entries without a write are compacted, a note takes their place. Compacted entries that no note covers count
as writes, so a lost note or an older release never costs data.
"""

import contextlib
from collections.abc import Iterable
from typing import Any, Final

from respraft.bootstrap.own import founded_alone
from respraft.node.node import ConsensusNode
from respraft.raft.log_reader import walk
from respraft.raft.message import Entry, Index, SnapshotPoint
from respraft.replica.payload import has_commands, kind_of, parse_commands
from respraft.storage.files import File
from respraft.storage.notes import ANY_FAILURE, Note

_NO_DATA: Final = (
    [b"ACL", b"LOAD"],
    [b"ACL", b"DELUSER"],
    [b"ACL", b"SETUSER", b"default"],
    [b"CONFIG", b"SET"],
    [b"SCRIPT", b"LOAD"],
    [b"SHORTAGE"],
    [b"EVENTS"],
    [b"DISABLE"],
    [b"PUBLISH"],
)
"""The beginnings of what a node logs by itself, as for its redis.conf, and of what no client can miss."""

READ_BYTES: Final = 1 << 20
"""One read of the log. A compaction waits for no more than that: a larger one counts as a write."""

UNWRITTEN_NOTE: Final = Note(File.UNWRITTEN, list[SnapshotPoint], ignores=ANY_FAILURE)
"""Bases of the log that no write precedes: before and after a compaction, as a crash may leave either."""


def has_writes(node: ConsensusNode[Any], after: Index = 0) -> bool:
    """Tell whether a client may have written anything after an index."""
    log = node.log_store
    base = log.base()
    if after < base.index and not _is_unwritten(node, base):
        return True
    return _any_write(walk(log, after=after))


def note_compaction(node: ConsensusNode[Any], base: SnapshotPoint, index: Index) -> None:
    """Note it if there is no write up to `index`. The entries after `base` are still in the log."""
    log = node.log_store
    if founded_alone(node) and _is_unwritten(node, base) and index <= log.last_index():
        entries = log.entries(base.index + 1, index + 1, READ_BYTES)
        if (last := entries[-1]).index == index and not _any_write(entries):
            points = [base, SnapshotPoint(last.index, last.term, last.time_ms)]
            with contextlib.suppress(OSError):
                UNWRITTEN_NOTE.write(node.config.node.data_dir, points)


def _is_unwritten(node: ConsensusNode[Any], base: SnapshotPoint) -> bool:
    """The time tells the entry from one of another log, or of a disk that was rolled back."""
    return not base.index or base in (UNWRITTEN_NOTE.read(node.config.node.data_dir) or ())


def _any_write(entries: Iterable[Entry]) -> bool:
    for entry in entries:
        for command in parse_commands(entry.payload)[0] if has_commands(kind_of(entry)) else ():
            words = [word[:10].upper() for word in command[:2]] + command[2:3]
            if words not in _NO_DATA and words[:2] not in _NO_DATA and words[:1] not in _NO_DATA:
                return True
    return False
