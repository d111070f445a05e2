"""The interface of the store that keeps a node's state: an ordered map from bytes to bytes.

A write is atomic: after a crash the store holds all of it or nothing of it, and never a write without the
earlier ones. A write is durable only after the next flush. That is enough, because the Raft log still holds
what a crash removes from the store, and the node applies it again.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from respraft.storage.disk_waits import DiskWaits
from respraft.storage.state_batches import Step

END: Final = b"\xff"
"""After the last key."""

KEY_OF_CONVERSION: Final = b"mconvert"
"""A row that exists while the rows of the first release are to be converted (`keyspace/first_release.py`)."""


class StoreSize(NamedTuple):
    """Estimates, which differ between nodes."""

    rows: int = 0
    file_bytes: int = 0
    pinned_bytes: int = 0
    """Further files, which compactions have replaced and iterators still use."""
    written_rows: int = 0
    written_bytes: int = 0
    """Since the store was opened, before compression."""


class StateStore(Protocol):
    """Stores the rows of the state.

    Name this class as the base of an implementation: type checkers then report missing methods.

    Threads: one thread owns the store and calls its methods. Only those that say so may be called on other
    threads.

    Errors: every method raises StorageFailed when the disk or the database fails. Then the process must stop.
    """

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key."""
        ...

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Return the values of several keys, in the same order. This costs less than several `get`."""
        ...

    def disk_waits(self) -> DiskWaits:
        """Return what counts the reads from the disk. By default it counts none."""
        return DiskWaits()

    def wants_read_ahead(self) -> bool:
        """Tell whether `read_ahead` pays now, because reads wait for the disk. Ask once in each turn."""
        return False

    def read_ahead(self, keys: list[bytes]) -> None:
        """Note that these keys will be read soon. It changes no result, and does not wait."""
        return

    def is_cold(self, keys: list[bytes]) -> bool:
        """Read rows until one has come from the disk, and tell whether one has."""
        return False

    def fetch(self, keys: list[bytes]) -> list[Future[None]]:
        """Do what `read_ahead` does for all keys. The caller waits for the futures before it sends more."""
        return []

    def fetched(self) -> int:
        """Return a number that changes whenever a thread has read some rows ahead."""
        return 0

    def iterate(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows with low <= key < high, in the order of their keys or in the reverse order.

        It may show a later write, or not. `begin_scan` shows the rows of one moment.
        """
        ...

    def keys(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[bytes]:
        """Yield the keys of `iterate`."""
        ...

    def begin_scan(self, low: bytes = b"") -> Future[Iterator[tuple[bytes, bytes]]]:
        """Begin to read the rows from `low` on, with all changes that were begun earlier, and no later ones.

        The rows do not take the place of others in a cache. Any thread may use the iterator, also after
        `close`. It pins all files of the store until it is dropped.
        """
        begun: Future[Iterator[tuple[bytes, bytes]]] = Future()
        begun.set_result(self.iterate(low, END))
        return begun

    def write(self, puts: Mapping[bytes, bytes | None], cleared: Sequence[tuple[bytes, bytes]] = ()) -> None:
        """Change the store in one atomic write. The change is visible at once.

        Args:
            puts: New values. None deletes a key.
            cleared: Ranges (low, high) to delete before `puts`.
        """
        ...

    def write_down(self, step: Step) -> None:
        """Make an atomic change that is durable when this method returns, as are all earlier writes.

        Readers may see a part of the change before that. Any thread may call this method, also during reads.
        Other writes, `flush`, `checkpoint` and `close` must wait: they could make a part of the change
        durable.
        """
        ...

    def begin_write_down(self, build: Callable[[], Step]) -> Future[None]:
        """Build a change and make it with `write_down`, after all changes that were begun earlier.

        Both happen on the store's thread if it has one, and otherwise during this call. The future raises any
        error.
        """
        self.write_down(build())
        done: Future[None] = Future()
        done.set_result(None)
        return done

    def size(self) -> StoreSize:
        """Return the size of the store, without reading from the disk."""
        return StoreSize()

    def dead_bytes(self) -> int:
        """Return about how many bytes of deleted and overwritten rows the store's files still have."""
        return 0

    def reclaim_soon(self) -> None:
        """Note that the node is idle, so that freeing the space of such rows need not spare the processor."""
        return

    def flush(self) -> None:
        """Make all earlier writes durable. Any thread may call this method."""
        ...

    def checkpoint(self, path: Path) -> None:
        """Flush the store, and create a copy of it in the new directory `path`.

        The copy shows the rows at one moment during the call. It consists of hard links to files that never
        change, so it takes almost no space. Any thread may call this method, but not during `close`.

        Raises:
            OSError: The copy cannot be created. The store still works.
        """
        ...

    def close(self) -> None:
        """Flush the store and close its files."""
        ...
