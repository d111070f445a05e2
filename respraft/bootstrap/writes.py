"""Tells whether a client has ever written to a node that has founded a cluster alone.

Only without a write may such a node give its data up, and join another cluster. The log shows that. Before
entries without a write are compacted, a note takes their place. Compacted entries that no note covers count
as writes, so a lost note or an older release never costs data.
"""

import contextlib
from collections.abc import Iterable
from typing import Any, Final

import msgspec

from respraft.bootstrap.own import founded_alone
from respraft.node.node import ConsensusNode
from respraft.raft.message import Entry, Index
from respraft.replica.payload import has_commands, kind_of, parse_commands
from respraft.storage.files import File
from respraft.storage.notes import ANY_FAILURE, Note

_NO_DATA: Final = (
    [b"ACL", b"LOAD"],
    [b"ACL", b"DELUSER"],
    [b"ACL", b"SETUSER", b"DEFAULT"],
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


class Unwritten(msgspec.Struct, frozen=True):
    """The log with this incarnation has no write up to this entry."""

    incarnation: int
    index: Index


UNWRITTEN_NOTE: Final = Note(File.UNWRITTEN, Unwritten, ignores=ANY_FAILURE)


def has_writes(node: ConsensusNode[Any], after: Index = 0) -> bool:
    """Tell whether a client may have written anything after an index."""
    log = node.log_store
    base = log.first_index() - 1
    if after < base and _noted_index(node) < base:
        return True
    index = max(after, base) + 1
    while index <= log.last_index():
        entries = log.entries(index, log.last_index() + 1, READ_BYTES)
        if _any_write(entries):
            return True
        index = entries[-1].index + 1
    return False


def note_compaction(node: ConsensusNode[Any], base: Index, last: Index) -> None:
    """Note it if there is no write up to `last`. The entries after `base` are still in the log."""
    log, data_dir = node.log_store, node.config.node.data_dir
    if not founded_alone(node) or _noted_index(node) < base or log.last_index() < last:
        return
    entries = log.entries(base + 1, last + 1, READ_BYTES)
    with contextlib.suppress(OSError):
        if entries[-1].index == last and not _any_write(entries):
            UNWRITTEN_NOTE.write(data_dir, Unwritten(log.identity().incarnation, last))
        else:
            UNWRITTEN_NOTE.remove(data_dir)


def _noted_index(node: ConsensusNode[Any]) -> Index:
    note = UNWRITTEN_NOTE.read(node.config.node.data_dir)
    return note.index if note is not None and note.incarnation == node.log_store.identity().incarnation else 0


def _any_write(entries: Iterable[Entry]) -> bool:
    for entry in entries:
        for command in parse_commands(entry.payload)[0] if has_commands(kind_of(entry)) else ():
            words = [word[:10].upper() for word in command[:3]]
            if words not in _NO_DATA and words[:2] not in _NO_DATA and words[:1] not in _NO_DATA:
                return True
    return False
