"""`respraft verify`: restore a backup into a scratch directory, and check everything in it.

* Each file has the checksum that it had on the node.
* RocksDB can open the state, and can read every row. Each block has a checksum of RocksDB.
* Each database has as many keys as its counters say.
"""

import tempfile
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

import msgspec

from respraft.backup.archive import Backup, BadBackup
from respraft.backup.restore import Check, open_state, unpack
from respraft.keyspace.rows.record import (
    DATABASES,
    HAS_TTL,
    META,
    RECORDS,
    count_key,
    decode_counts,
    decode_record,
)
from respraft.keyspace.unix_time import META_WALL_OFFSET, UnixTime
from respraft.replica.applier import META_APPLIED, decode_applied
from respraft.storage.interface import StorageFailed
from respraft.storage.state import RocksStateStore
from respraft.storage.state_directory import StateDirectories


class Report(msgspec.Struct, frozen=True):
    """What a backup contains."""

    index: int
    """The last entry of the log that the state contains."""
    time_ms: int
    """The time of that entry."""
    keys: int
    """In all databases."""
    rows: int


def verify(
    backup: Backup,
    scratch: Path | None,
    advance: Callable[[int], object],
    check: Check = lambda _store: None,
) -> Report:
    """Check a backup.

    Args:
        backup: The backup.
        scratch: Where to restore it. None: in the directory for temporary files.
        advance: Called with the size of each part that was restored.
        check: Called with the state.

    Raises:
        BadBackup: The backup cannot be used.
        OSError: The scratch directory is too small, or cannot be written.
    """
    with tempfile.TemporaryDirectory(prefix="respraft-verify-", dir=scratch) as path:
        directories = StateDirectories(Path(path))
        return verify_state(directories.path(unpack(backup, directories, advance)), check=check)


def verify_state(path: Path, check: Check = lambda _store: None) -> Report:
    """Check a closed state. See `verify`."""
    store = open_state(path)
    try:
        check(store)
        return _report(store)
    except (StorageFailed, ValueError, IndexError) as error:
        raise BadBackup(f"its state is damaged: {error}") from error
    finally:
        store.close()


def _report(store: RocksStateStore) -> Report:
    # Of each database: how many records it has, and how many of them have a TTL.
    counts: defaultdict[int, list[int]] = defaultdict(lambda: [0, 0])
    rows = 0
    for key, value in store.iterate(b"", b"\xff"):
        rows += 1
        if key[:1] == RECORDS:
            decode_record(value)
            counts[key[1]][0] += 1
            counts[key[1]][1] += value[0] & HAS_TTL != 0
    for number, found in counts.items():
        known = decode_counts(store.get(count_key(number)))
        if tuple(found) != known:
            raise ValueError(f"database {number} has {found[0]} keys, and its counter says {known[0]}")
    index, _, time_ms = decode_applied(store.get(META + META_APPLIED))
    time_ms = UnixTime(store.get(META + META_WALL_OFFSET)).from_log(time_ms)
    return Report(index, time_ms, sum(counts[number][0] for number in range(DATABASES)), rows)
