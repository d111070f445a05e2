"""Decides whether a node may start with the log in its data directory. It changes nothing.

`log.py` describes the order of the steps. The errors are for the operator: they name the file and the
problem, and say what to do. No advice loses acknowledged writes silently.
"""

import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from rocksdict import AccessType, Rdict

from respraft.presence import exists, is_file, matching
from respraft.raft.message import Entry
from respraft.storage import log_record
from respraft.storage.directory import DataDirectory
from respraft.storage.files import File
from respraft.storage.interface import LogDamaged, StorageFailed, WrongDirectory
from respraft.storage.log_head import Head
from respraft.storage.log_mark import MarkUnreadable, read_mark
from respraft.storage.log_options import in_sequence, log_options
from respraft.storage.log_payloads import PayloadDamaged, earlier_places, read_payload
from respraft.storage.log_record import Found, RecordDamaged, UnknownFormat
from respraft.storage.log_tail import Tail, find_tail, logs_without
from respraft.storage.rocksdb import find_recycled_record, open_database
from respraft.storage.state_directory import StateDirectories

CHECKED_BYTES_MAX: Final = 256 << 20
"""A start reads about so much of the committed entries, the newest ones. A log that is kept for an absent
member may have gigabytes, and the quorum may wait for this start. Each later read checks its entries."""

type _See = Callable[[Entry], None] | None

_FILE_NAMES: Final = re.compile(r"\b(\d{6,}\.(?:log|sst)|MANIFEST-\d+)\b|\bCURRENT\b")

# RocksDB's messages for damaged or missing files. All other errors mean that a file could not be accessed.
_DAMAGE_WORDS: Final = re.compile(r"Corruption|No such file|does not exist|Invalid argument|Not implemented")

_REFUSAL: Final = """\
the Raft log of this node is damaged. Starting with it could lose acknowledged writes, so this node does not \
start.
  log:     {raft}
  file:    {file}
  problem: {problem}
Nothing on disk was changed. The other nodes continue without this one while they are a majority.
What to do:
  1. If a file in {data} was moved, deleted or edited since the node last ran, restore exactly
     that file, and start the node. Never restore an older copy or a backup of {data}, or of a
     part of it: it lacks promises that this node has made since.
  2. Otherwise replace this copy. Check on another node that the cluster has a leader (RAFT.STATUS). Then run
         respraft repair --rejoin --config FILE    # or with the node's flags
     It moves the data in {data} aside. When you start the node again, it comes back as a new
     member at the same addresses, under a new id. Do not just empty the directory: the cluster refuses a node
     that comes back empty under its old id.
  3. If the other nodes are not a majority, first copy {data} to a safe place. It may hold the
     only copy of some writes."""


def is_new(directory: DataDirectory) -> bool:
    """Return whether the first start is still to be completed. Raises LogDamaged if files are missing."""
    current = directory.raft / "CURRENT"
    try:
        marked = read_mark(directory.mark)
    except MarkUnreadable as error:
        raise _log_damaged(directory, f"the mark file is damaged: {error}", directory.mark) from error
    if marked is None:
        if not exists(directory.raft) or not any(directory.raft.iterdir()):
            return True
        raise _log_damaged(
            directory,
            "the mark file is missing, so it is unknown whether the log is complete",
            directory.mark,
        )
    if exists(current):
        return False
    if marked == 0:
        return True  # The very first start crashed before it had created the log.
    raise _log_damaged(directory, f"the log is missing, but write {marked} was acknowledged", current)


def check_no_state(directory: DataDirectory) -> None:
    """Raise LogDamaged if a directory without a log has a state, which a new log would give up."""
    if states := StateDirectories(directory.path).with_rows():
        raise LogDamaged(
            f"{states[0]} has data, but there is no Raft log in {directory.raft}: it was deleted, or "
            "`respraft restore` was interrupted. This may be the only copy of the data. Nothing was changed. "
            "Put raft/ and log.mark back as they were when the node last ran. If that is not possible and "
            "the other nodes have a leader, run `respraft repair --rejoin --config FILE` (or with the node's "
            "flags). Otherwise move the directory to a safe place, and restore a backup"
        )


def check_log(
    directory: DataDirectory, bytes_max: int = sys.maxsize, see: _See = None
) -> tuple[Found, int, Tail | None]:
    """Read the log. Return what it holds, the checksum of its last record, and a torn last write.

    That write is not part of the log. It must be cut off before the log is opened for writing.
    For `bytes_max`, see `CHECKED_BYTES_MAX`. `see` gets each checked entry, as `decode_entry` gives it.

    Raises:
        LogDamaged: The log is damaged, or an acknowledged write is missing.
        WrongDirectory: A newer respraft wrote the log.
        StorageFailed, OSError: The log could not be read.
    """
    size = sum(file.stat().st_size for file in matching(directory.raft, "*") if is_file(file))
    share = 1.0 if size <= bytes_max or exists(directory.path / File.LOG_READ_FAILED) else bytes_max / size
    tail = find_tail(directory.raft)
    if tail is None:
        return *_check_database(directory, directory.raft, share, see), None
    with logs_without(tail, directory) as logs:
        found, last_crc = _check_database(directory, logs, share, see)
    if tail.has_later_write(found.counter + 1):
        problem = f"write {found.counter + 1} at offset {tail.offset} is damaged, and later writes follow it"
        raise _log_damaged(directory, problem, tail.file)
    return found, last_crc, tail


def _check_database(directory: DataDirectory, logs: Path, share: float, see: _See) -> tuple[Found, int]:
    """Check the database, with the write-ahead logs in `logs`, and this share of its committed entries."""
    recycled = find_recycled_record(directory.raft, logs)
    if recycled is not None:
        file, offset = recycled
        raise _log_damaged(directory, f"the record at offset {offset} has an impossible type", file)
    marked = read_mark(directory.mark) or 0
    options = log_options()
    options.set_wal_dir(str(logs))
    try:
        database = open_database(directory.raft, options, AccessType.read_only(False))
    except Exception as error:
        raise refusal_of(directory, error) from error
    try:
        return _check_content(directory, database, marked, share, see)
    except LogDamaged, WrongDirectory, StorageFailed:
        raise
    except Exception as error:
        raise refusal_of(directory, error) from error
    finally:
        database.close()


def refusal_of(directory: DataDirectory, error: Exception) -> LogDamaged | StorageFailed:
    """Return the error for an exception of RocksDB while a log was opened or checked."""
    text = str(error)
    if not _DAMAGE_WORDS.search(text):
        return StorageFailed(f"cannot open the Raft log in {directory.raft}: {text}")
    named = _FILE_NAMES.search(text)
    file = directory.raft / named.group() if named else _newest_log_file(directory.raft)
    return _log_damaged(directory, f"RocksDB says: {' '.join(text.split())}", file)


def _check_content(
    directory: DataDirectory, database: Rdict, marked: int, share: float, see: _See
) -> tuple[Found, int]:
    try:
        found = _find(database)
        if found.counter < marked:
            raise _log_damaged(
                directory,
                f"the log ends at write {found.counter}, but write {marked} was acknowledged: the last "
                f"{marked - found.counter} writes are lost",
                _newest_log_file(directory.raft),
            )
        head = found.head
        skipped = int(max(0, head.commit - head.first_index) * (1 - share))
        head = head._replace(first_index=head.first_index + skipped)
        last_crc, places = log_record.check_entries(head, _records(database, head))
        if see is not None:
            for index, record in zip(
                range(head.first_index, head.last_index + 1), _records(database, head), strict=False
            ):
                see(log_record.decode_entry(record, index))
        for index, place in places:
            read_payload(directory.raft, index, place)
        if skipped:
            places[:0] = earlier_places(directory.raft, head.first_index - 1, places)
        return found._replace(places=tuple(places)), last_crc
    except PayloadDamaged as damage:
        raise _log_damaged(directory, str(damage), damage.file) from damage
    except RecordDamaged as damage:
        _get(database, damage.key)  # If RocksDB cannot read the record either, its own error says more.
        raise _log_damaged(directory, str(damage), _file_of(directory, database, damage.key)) from damage
    except UnknownFormat as error:
        raise WrongDirectory(
            f"a newer respraft wrote the Raft log in {directory.raft}: {error}. Nothing was changed. Start "
            "this node with that version or a later one"
        ) from error


def _find(database: Rdict) -> Found:
    head, counter, identity = (
        _get(database, key) for key in (log_record.KEY_HEAD, log_record.KEY_COUNTER, log_record.KEY_IDENTITY)
    )
    if head is None and counter is None and identity is None:
        return Found()  # The very first start crashed after it had created the log.
    if head is None or counter is None or identity is None:
        raise RecordDamaged("the head, the write counter or the identity is missing", key=log_record.KEY_HEAD)
    return Found(
        log_record.decode_head(head),
        log_record.decode_counter(counter),
        *log_record.decode_identity(identity),
    )


def _get(database: Rdict, key: bytes) -> bytes | None:
    value: bytes | None = database.get(key)
    return value


def _records(database: Rdict, head: Head) -> Iterator[bytes]:
    """Yield the records of all entries. An error of RocksDB ends it early, and `check_entries` notices."""
    if head.last_index >= head.first_index:
        yield from database.values(from_key=log_record.entry_key(head.first_index), read_opt=in_sequence())


def _file_of(directory: DataDirectory, database: Rdict, key: bytes) -> Path:
    """Return the file whose range contains a key, or else the file with the latest writes."""
    for file in database.live_files():
        if file["start_key"] <= key <= file["end_key"]:
            return directory.raft / str(file["name"]).lstrip("/")
    return _newest_log_file(directory.raft)


def _newest_log_file(raft: Path) -> Path:
    """Return the write-ahead log with the latest writes, or the directory if there is none."""
    return max(matching(raft, "*.log"), key=lambda path: path.name.zfill(32), default=raft)


def _log_damaged(directory: DataDirectory, problem: str, file: Path) -> LogDamaged:
    return LogDamaged(_REFUSAL.format(raft=directory.raft, data=directory.path, file=file, problem=problem))
