"""A state store that makes large changes on a thread, one after the other.

    begin_write_down ──> on the thread: build the change, write it, flush it ──> the future is done

Flushes, checkpoints and ingestions run on the same thread: they could make a part of a change durable.
Reads run at once, and may see a part of a change. The keyspace therefore keeps the changed rows in memory
until the future is done.

If a change fails, all later ones fail with the same error and are not written. They would be newer than the
missing one.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from pathlib import Path
from typing import Final, TypeVar

from respraft.storage.dead_rows import Sample
from respraft.storage.disk_waits import DiskWaits
from respraft.storage.interface import StorageFailed
from respraft.storage.pacing import end_rests_until
from respraft.storage.read_ahead import ReadAhead
from respraft.storage.state import RocksStateStore
from respraft.storage.state_batches import Step
from respraft.storage.state_interface import StateStore, StoreSize

KEYS_AT_ONCE: Final = 64
"""Of one multi-get. No heartbeat leaves while it reads their blocks, one after the other."""

TRIED_AT_ONCE: Final = 4
"""Lookups of `is_cold` between two questions to the kernel."""

LOOKUPS_PER_SEEK: Final = 4
"""An iteration begins with a read in each level."""

_Result = TypeVar("_Result")


class ThreadedStateStore(StateStore):
    """Adds a thread for large changes to another state store."""

    def __init__(
        self,
        store: StateStore,
        thread: Executor | None = None,
        ahead: ReadAhead | None = None,
        waits: DiskWaits | None = None,
    ) -> None:
        """Use `store`, which nobody else uses from now on. Without `thread`, one is created."""
        self._store = store
        self._ahead = ahead
        self._waits = waits or DiskWaits()
        self._lookups = 0
        # Not named `_thread`: mypyc would turn that into a keyword of C.
        self._writer = thread or ThreadPoolExecutor(1, thread_name_prefix="respraft-state")
        self._failure: Exception | None = None
        self._last_write: Future[None] | None = None
        self.changes = 0
        """How many changes were begun. While it stays the same, all checkpoints have the same rows."""

    @property
    def flush_number(self) -> int:
        """See `RocksStateStore.flush_number`."""
        store = self._store
        return store.flush_number if isinstance(store, RocksStateStore) else 0

    def get(self, key: bytes) -> bytes | None:
        self._lookups += 1
        self._waits.note(1)
        return self._store.get(key)

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        self._lookups += len(keys)
        values: list[bytes | None] = []
        for start in range(0, len(keys), KEYS_AT_ONCE):
            piece = keys[start : start + KEYS_AT_ONCE]
            self._waits.note(len(piece))
            values += self._store.get_many(piece)
        return values

    def disk_waits(self) -> DiskWaits:
        return self._waits

    def wants_read_ahead(self) -> bool:
        return self._ahead is not None and self._ahead.pays(self._lookups)

    def read_ahead(self, keys: list[bytes]) -> None:
        if self._ahead is not None:
            self._ahead.begin(keys)

    def is_cold(self, keys: list[bytes]) -> bool:
        before = self._waits.pages_total()
        for start in range(0, len(keys), TRIED_AT_ONCE):
            try:
                for key in keys[start : start + TRIED_AT_ONCE]:
                    self.get(key)
            except StorageFailed:  # The command meets it if it matters.
                return False
            if self._waits.pages_total() != before:
                return True
        return False

    def fetch(self, keys: list[bytes]) -> list[Future[None]]:
        return [] if self._ahead is None else self._ahead.fetch(keys)

    def fetched(self) -> int:
        return 0 if self._ahead is None else self._ahead.pieces_read

    def iterate(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        return self._counted(self._store.iterate(low, high, reverse=reverse))

    def keys(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[bytes]:
        return self._counted(self._store.keys(low, high, reverse=reverse))

    def begin_scan(self, low: bytes = b"") -> Future[Iterator[tuple[bytes, bytes]]]:
        return self._submit(lambda: self._store.begin_scan(low).result())

    def write(self, puts: Mapping[bytes, bytes | None], cleared: Sequence[tuple[bytes, bytes]] = ()) -> None:
        self.changes += 1
        self._store.write(puts, cleared)

    def write_down(self, step: Step) -> None:
        self.begin_write_down(lambda: step).result()

    def begin_write_down(self, build: Callable[[], Step]) -> Future[None]:
        self.changes += 1
        self._last_write = write = self._submit(lambda: self._write_down(build))
        return write

    def ingest(
        self, path: Path, cleared: Sequence[tuple[bytes, bytes]], samples: Sequence[Sample] = ()
    ) -> None:
        """Call `RocksStateStore.ingest` after all changes that were begun earlier, and wait for it."""
        store = self._store
        assert isinstance(store, RocksStateStore), "only RocksDB has table files"
        self.changes += 1
        note_dead_rows = self._submit(lambda: store.ingest(path, cleared, samples)).result()
        self._submit(note_dead_rows)

    def size(self) -> StoreSize:
        return self._store.size()

    def dead_bytes(self) -> int:
        return self._store.dead_bytes()

    def reclaim_soon(self) -> None:
        self._store.reclaim_soon()

    def flush(self) -> None:
        self._submit(self._store.flush).result()

    def checkpoint(self, path: Path) -> None:
        self.begin_checkpoint(path).result()

    def begin_checkpoint(self, path: Path) -> Future[None]:
        """Begin a `checkpoint` that has all changes that were begun earlier, and no later ones."""
        return self._submit(lambda: self._store.checkpoint(path))

    def close(self) -> None:
        if self._ahead is not None:
            self._ahead.close()
        try:
            self._submit(lambda: None).result()
        finally:
            self._writer.shutdown()
            self._store.close()

    def _counted(self, rows: Iterator[_Result]) -> Iterator[_Result]:
        waits = self._waits
        waits.note(LOOKUPS_PER_SEEK)
        for row in rows:
            yield row
            waits.note(1)

    def _submit(self, task: Callable[[], _Result]) -> Future[_Result]:
        if self._last_write is not None:
            end_rests_until(self._last_write)
        return self._writer.submit(self._run, task)

    def _write_down(self, build: Callable[[], Step]) -> None:
        """Runs on the thread. Any exception leaves an incomplete change, so it counts as a failed disk."""
        try:
            self._store.write_down(build())
        except StorageFailed:
            raise
        except Exception as error:
            raise StorageFailed(f"a write to the state was interrupted: {error!r}") from error

    def _run(self, task: Callable[[], _Result]) -> _Result:
        """Runs on the thread."""
        if self._failure is not None:
            raise StorageFailed(f"an earlier write to the state failed: {self._failure}") from self._failure
        try:
            return task()
        except StorageFailed as error:
            self._failure = error
            raise
