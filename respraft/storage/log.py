"""The Raft log in RocksDB. Each write is synced to disk, and a damaged log is refused instead of shortened.

A write is one atomic batch of records (`log_record.py`). It consists of these steps, in this order:

1. Large payloads are written to a payload file, and synced (`log_payloads.py`).
2. RocksDB writes and syncs its write-ahead log.
3. The mark (`log_mark.py`) notes that this write is durable.
4. The fields that readers use change. Then `append` returns, and the node may tell others of the write.

Removed entries are deleted as a range in such a batch. A compaction frees their disk space later
(`log_space.py`).

`open_log` opens a log in these steps. Only the last one changes anything on disk:

1. Lock the directory. Look for a torn last write (`log_tail.py`), which the next steps leave out. Check
   RocksDB's files for damage at which RocksDB would hang.
2. Open the database *read-only*: RocksDB replays its write-ahead log and writes nothing. The recovery mode is
   `tolerate_corrupted_tail_records`: unreadable records are an error, except at the end. (The default mode
   silently drops synced writes behind a flipped bit. This mode does so for some bits, too.)
3. Compare the write counter with the mark: a log that ends before the mark has lost writes.
4. Read every entry: its checksums, index and term, and whether it follows the previous entry. A node
   leaves out the older entries of a very long log (`CHECKED_BYTES_MAX`).
5. Cut the torn write off, open the database for writing, and store the identity with a higher start counter.

A log without a mark is refused as well. A directory that lacks one file may lack others, for example after an
incomplete copy, and without the mark nobody can tell.
"""

import contextlib
import sys
import time
from pathlib import Path
from typing import Final, NoReturn

import msgspec
from rocksdict import Rdict, WriteBatch

from respraft.raft.message import Entry, HardState, Index, SnapshotPoint, Term
from respraft.storage import log_record
from respraft.storage.directory import DataDirectory, make_directory, sync_directory
from respraft.storage.files import File
from respraft.storage.interface import LogStatus, LogStore, NodeIdentity, StorageFailed
from respraft.storage.log_check import check_log, check_no_state, is_new, refusal_of
from respraft.storage.log_head import after_append, after_cut, after_install, identity_at_start
from respraft.storage.log_mark import Mark
from respraft.storage.log_options import in_sequence, log_options
from respraft.storage.log_payloads import PAYLOAD_BYTES_MIN, PayloadFiles, read_payload
from respraft.storage.log_record import Found, RecordDamaged
from respraft.storage.log_space import LogSpace
from respraft.storage.log_tail import cut_tail
from respraft.storage.rocksdb import open_database

RECENT_WRITES: Final = 7
"""Number of last writes that show whether the disk is slow. A slow disk gets few, large writes."""

RECENT_NS: Final = 60 * 10**9
"""After this time without a write, the disk does not count as slow any more."""


def usual_ns(durations: tuple[int, ...], *, present_ns: int, idle_ns: int) -> int:
    """Return how long writes take now; 0 if there was none lately.

    Args:
        durations: The durations of the last writes. One slow write among them has no effect.
        present_ns: How long the present write has taken so far. If the disk hangs, only this shows it.
        idle_ns: Time since the last write.
    """
    usual = sorted(durations)[len(durations) // 2] if idle_ns < RECENT_NS else 0
    return max(usual, present_ns)


class RocksLog(LogStore):
    """A Raft log that `open_log` has opened."""

    def __init__(
        self, directory: DataDirectory, database: Rdict, mark: Mark, found: Found, last_crc: int
    ) -> None:
        """Take over what `open_log` has opened and checked."""
        self._directory = directory
        self._database = database
        self._mark = mark
        self._identity = found.identity
        self._head = found.head  # Replaced as a whole, so that readers on other threads see one state.
        self._counter = found.counter
        self._last_crc = last_crc  # Checksum of the last record. Only the writing thread uses it.
        self._failure: str | None = None
        self._closed = False
        self._space = LogSpace(database, found.head)
        self._payloads = PayloadFiles(directory.raft, found.places)
        self._has_files = found.has_files
        self._filed_bytes_min = PAYLOAD_BYTES_MIN if found.has_files else sys.maxsize
        self._fsync_count = 0
        self._fsync_ns_total = 0
        self._fsync_ns_max = 0
        self._fsync_ns_recent: tuple[int, ...] = (0,)  # Replaced as a whole, as `_head`.
        self._write_began_ns = 0  # 0: no write is under way.
        self._write_ended_ns = 0
        self._written_bytes = 0

    def allow_payload_files(self, bytes_min: int = PAYLOAD_BYTES_MIN) -> None:
        """Write large payloads to files of their own, as a running node does. Any thread may call this."""
        self._filed_bytes_min = bytes_min

    # Writing: on one thread

    def append(
        self,
        hard_state: HardState,
        entries: list[Entry],
        *,
        first_index: Index = 0,
        state_number: int = 0,
    ) -> None:
        self._check_usable()
        head = self._head
        after = after_append(head, hard_state, entries, state_number)
        batch = WriteBatch(True)  # Raw mode. The keyword takes as long as a put.
        if first_index > head.first_index:
            after = after_cut(after, self._point(first_index - 1))
            batch.delete_range(log_record.entry_key(head.first_index), log_record.entry_key(first_index))
        crc, size = self._last_crc, 0
        if entries:
            if entries[0].index <= head.last_index:
                crc = self._hide_from(entries[0].index)
                for index in range(after.last_index + 1, head.last_index + 1):
                    batch.delete(log_record.entry_key(index))
            crc, size = self._put(batch, entries, crc)
        batch.put(log_record.KEY_HEAD, log_record.encode_head(after))
        self._write(batch)
        self._last_crc = crc
        self._written_bytes += size
        self._head = after
        self._space.appended(after.last_index, size)
        if after.first_index != head.first_index:
            self._space.removed(after)
            self._payloads.drop_before(after.first_index)
        if self._has_files:
            self._payloads.delete_unused()

    def install(self, hard_state: HardState, point: SnapshotPoint, state_number: int) -> None:
        self._check_usable()
        head = self._head
        after = after_install(head, hard_state, point, state_number)
        batch = WriteBatch(raw_mode=True)
        if head.last_index >= head.first_index:
            batch.delete_range(
                log_record.entry_key(head.first_index), log_record.entry_key(head.last_index + 1)
            )
        batch.put(log_record.KEY_HEAD, log_record.encode_head(after))
        self._write(batch)
        self._last_crc = 0
        self._head = after
        self._space.removed(after)
        self._payloads.drop_from(0)
        self._payloads.delete_unused()

    def replace_payload(self, index: Index, payload: bytes) -> None:
        """Give an entry another payload, even a committed one, in one atomic write. No node may be running.

        The later records are written again, because each one contains the checksum of the previous one.
        """
        head = self._head
        entries = self.entries(index, head.last_index + 1, sys.maxsize)
        entries[0] = msgspec.structs.replace(entries[0], payload=payload)
        crc = self._hide_from(index)
        batch = WriteBatch(raw_mode=True)
        crc, _ = self._put(batch, entries, crc)
        batch.put(log_record.KEY_HEAD, log_record.encode_head(head))
        self._write(batch)
        self._last_crc, self._head = crc, head
        self._payloads.delete_unused()

    def set_identity(self, identity: NodeIdentity) -> None:
        self._check_usable()
        batch = WriteBatch(raw_mode=True)
        batch.put(log_record.KEY_IDENTITY, log_record.encode_identity(identity, has_files=self._has_files))
        batch.put(log_record.KEY_HEAD, log_record.encode_head(self._head))
        self._write(batch)
        self._identity = identity

    def start(self, identity: NodeIdentity) -> None:
        """Store the identity, and sync the mark. This is the last step of `open_log`."""
        assert self._counter == 0 or self._database.get(log_record.KEY_COUNTER) == log_record.encode_counter(
            self._counter
        ), "RocksDB has shown another log for reading than it has opened for writing"
        self.set_identity(identity)
        try:
            self._mark.sync()
        except OSError as error:
            self._fail(f"cannot sync {self._directory.mark}: {error}", error)
        if self._head.first_index > 1:
            self._space.removed(self._head)  # The previous process may have ended before it did this.
        self._payloads.delete_unused()

    def _put(self, batch: WriteBatch, entries: list[Entry], crc: int) -> tuple[int, int]:
        """Add records behind one with the checksum `crc`. Return the last checksum, and their size."""
        size = 0
        for entry in entries:
            if len(entry.payload) >= self._filed_bytes_min:
                if not self._has_files:
                    self._has_files = True
                    identity = log_record.encode_identity(self._identity, has_files=True)
                    batch.put(log_record.KEY_IDENTITY, identity)
                record, crc = log_record.encode_entry(entry, crc, self._payloads.add(entry))
                self._written_bytes += len(entry.payload)
            else:
                record, crc = log_record.encode_entry(entry, crc)
            batch.put(log_record.entry_key(entry.index), record)
            size += len(record)
        return crc, size

    def _point(self, index: Index) -> SnapshotPoint:
        entry = self._entries(index, index + 1, 0, whole=False)[0]
        return SnapshotPoint(index, entry.term, entry.time_ms)

    def _hide_from(self, index: Index) -> int:
        """Hide the entries from `index` on. Return the checksum of the previous record."""
        head = self._head
        crc, term = 0, head.base_term
        if index > head.first_index:
            try:
                record = self._database.get(log_record.entry_key(index - 1)) or b""
                term = log_record.decode_entry(record, index - 1).term
            except Exception as error:
                self._fail(f"cannot read entry {index - 1} in {self._directory.raft}: {error}", error)
            crc = log_record.record_crc(record)
        self._head = head._replace(last_index=index - 1, last_term=term)
        self._payloads.drop_from(index)
        return crc

    def _write(self, batch: WriteBatch) -> None:
        """Write and sync a batch, and note in the mark that it is durable."""
        counter = self._counter + 1
        batch.put(log_record.KEY_COUNTER, log_record.encode_counter(counter))
        begin_ns = self._write_began_ns = time.perf_counter_ns()
        try:
            if self._has_files:
                self._payloads.sync()
            # Two calls, because rocksdict releases the GIL only in the second one. With a synced
            # `write`, the event loop would wait for the disk. A crash between the calls does no harm: nobody
            # was told of this write.
            self._database.write(batch)
            self._database.flush_wal(sync=True)
            self._mark.write(counter)
        except Exception as error:
            self._fail(f"write {counter} to the Raft log in {self._directory.raft} failed: {error}", error)
        self._write_ended_ns = time.perf_counter_ns()
        took_ns = self._write_ended_ns - begin_ns
        self._write_began_ns = 0
        self._counter = counter
        self._fsync_count += 1
        self._fsync_ns_total += took_ns
        self._fsync_ns_max = max(self._fsync_ns_max, took_ns)
        self._fsync_ns_recent = (*self._fsync_ns_recent[1 - RECENT_WRITES :], took_ns)

    # Reading: on any thread

    def first_index(self) -> Index:
        self._check_usable()
        return self._head.first_index

    def last_index(self) -> Index:
        self._check_usable()
        return self._head.last_index

    def base(self) -> SnapshotPoint:
        self._check_usable()
        return self._head.base()

    def state_number(self) -> int:
        self._check_usable()
        return self._head.state_number

    def term(self, index: Index) -> Term:
        self._check_usable()
        head = self._head
        if index == head.last_index:
            return head.last_term
        if index == head.first_index - 1:
            return head.base_term
        return self._entries(index, index + 1, 0, whole=False)[0].term

    def entries(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        return self._entries(low, high, bytes_max, whole=True)

    def _entries(self, low: Index, high: Index, bytes_max: int, *, whole: bool) -> list[Entry]:
        """Without `whole`, the payloads that are in payload files stay empty."""
        self._check_usable()
        head = self._head
        assert head.first_index <= low < high <= head.last_index + 1, (
            f"entries {low} to {high - 1} are not in the log"
        )
        try:
            return self._read(low, high, bytes_max, whole=whole)
        except Exception as error:
            with contextlib.suppress(OSError):
                (self._directory.path / File.LOG_READ_FAILED).touch(0o600)
            self._fail(f"cannot read the entries from {low} on in {self._directory.raft}: {error}", error)

    def _read(self, low: Index, high: Index, bytes_max: int, *, whole: bool) -> list[Entry]:
        found: list[Entry] = []
        size, index = 0, low
        options = in_sequence() if bytes_max and high - low > 1 else None
        for record in self._database.values(from_key=log_record.entry_key(low), read_opt=options):
            entry = log_record.decode_entry(record, index)
            place = log_record.place_of(record)
            size += len(entry.payload) if place is None else place.size
            if found and size > bytes_max:
                return found
            if place is not None and whole:
                payload = read_payload(self._directory.raft, index, place)
                entry = msgspec.structs.replace(entry, payload=payload)
            found.append(entry)
            index += 1
            if index == high:
                return found
        # An iterator of rocksdict ends silently at an error. `get` raises that error.
        self._database.get(log_record.entry_key(index))
        raise RecordDamaged(f"entry {index} is missing", key=log_record.entry_key(index))

    def hard_state(self) -> HardState:
        self._check_usable()
        return self._head.hard_state()

    def identity(self) -> NodeIdentity:
        return self._identity

    def status(self) -> LogStatus:
        sizes = () if self._closed else ("rocksdb.total-sst-files-size", "rocksdb.cur-size-all-mem-tables")
        size_bytes = sum(self._database.property_int_value(name) or 0 for name in sizes)
        now_ns, began_ns = time.perf_counter_ns(), self._write_began_ns
        usual = usual_ns(
            self._fsync_ns_recent,
            present_ns=now_ns - began_ns if began_ns else 0,
            idle_ns=now_ns - self._write_ended_ns,
        )
        return LogStatus(
            size_bytes=size_bytes + self._payloads.size_bytes,
            fsync_count=self._fsync_count,
            fsync_us_total=self._fsync_ns_total // 1000,
            fsync_us_max=self._fsync_ns_max // 1000,
            fsync_us_recent=usual // 1000,
            written_bytes=self._written_bytes,
        )

    def close(self) -> None:
        """Close the files and unlock the directory. Further calls of `close` do nothing."""
        if self._closed:
            return
        self._closed = True
        cancelled = self._space.close()
        # RocksDB tries to flush, which it need not. After a failed write it may raise that error again.
        with contextlib.suppress(Exception) if self._failure or cancelled else contextlib.nullcontext():
            self._database.close()
        self._payloads.close()
        self._mark.close()
        self._directory.close()

    def _check_usable(self) -> None:
        if self._failure is not None:
            raise StorageFailed(self._failure)

    def _fail(self, text: str, cause: Exception | None) -> NoReturn:
        self._failure = text
        raise StorageFailed(text) from cause


def open_log(
    path: Path,
    node_id: int,
    cluster_id: str,
    *,
    replaces: int = 0,
    memory_bytes: int = 0,
    restores: bool = False,
    checked_bytes_max: int = sys.maxsize,
) -> RocksLog:
    """Open the Raft log in a data directory, or create both. The directory is locked until the log is closed.

    Args:
        path: The data directory.
        node_id: The node that the directory belongs to. 0 accepts any. A new directory then has no id yet.
        cluster_id: The cluster that the directory belongs to. An empty one accepts any.
        replaces: For a new directory: see `NodeIdentity`.
        memory_bytes: The node's limit, or 0.
        restores: The log is new, and the caller has put a state into the directory for it.
        checked_bytes_max: See `CHECKED_BYTES_MAX`. With a limit, `replace_payload` must not be used.

    Raises:
        StartRefused: LogDamaged, WrongDirectory or DirectoryInUse. The message is for the operator.
        StorageFailed: The disk failed, or the directory cannot be created or read.
    """
    directory = DataDirectory(path)
    try:
        found, last_crc, tail = Found(identity=NodeIdentity(replaces=replaces)), 0, None
        if not is_new(directory):
            found, last_crc, tail = check_log(directory, checked_bytes_max)
        elif not restores:
            check_no_state(directory)
        place = f"data directory {directory.path}"
        identity = identity_at_start(found.identity, node_id, cluster_id, place=place)
        (directory.path / File.LOG_READ_FAILED).unlink(missing_ok=True)
        if tail is not None:
            cut_tail(tail, directory, found)
        log = _open_for_writing(directory, found, last_crc, memory_bytes)
    except OSError as error:
        directory.close()
        raise StorageFailed(f"data directory {directory.path}: {error}") from error
    except BaseException:
        directory.close()
        raise
    try:
        log.start(identity)
    except BaseException:
        log.close()
        raise
    return log


def _open_for_writing(directory: DataDirectory, found: Found, last_crc: int, memory_bytes: int) -> RocksLog:
    """Open the mark and the database for writing. Raises LogDamaged, StorageFailed or OSError."""
    mark = Mark(directory.mark)
    try:
        # The mark gets its name before there is a log. A crash thus cannot leave a log without a mark.
        sync_directory(directory.path)
        make_directory(directory.raft)
        options = log_options(memory_bytes)
        options.create_if_missing(found.counter == 0)
        try:
            database = open_database(directory.raft, options)
        except Exception as error:
            raise refusal_of(directory, error) from error
        return RocksLog(directory, database, mark, found, last_crc)
    except BaseException:
        mark.close()
        raise
