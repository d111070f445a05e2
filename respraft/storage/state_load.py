"""A new state store that one thread fills, and that is discarded after a crash."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from respraft.presence import exists
from respraft.storage.interface import StorageFailed
from respraft.storage.pacing import pause
from respraft.storage.state import MEMTABLES, RocksStateStore
from respraft.storage.state_batches import Step
from respraft.storage.state_walk import Walker

FILTER_BYTES: Final = 1 << 23
"""After 10 million rows, the filter answers nine in ten lookups of missing keys. It does not grow."""

FLUSHED_FILES_MAX: Final = 17
"""A load leaves no more files to compact. From 20 on, RocksDB stops the writes of a small node."""

_POLL_S: Final = 0.05


class LoadStateStore(RocksStateStore):
    """Its changes are neither atomic nor durable before `close`. So RocksDB flushes in the background.

    Nearly all keys that a load looks up are new. One Bloom filter tells that faster than those of all files.
    """

    def __init__(self, path: Path, *, buffer_bytes: int) -> None:
        """Create a database in a new directory. A memtable, blocks and indexes each get this memory."""
        assert not exists(path), "the filter would hide its rows"
        self._filter: Final = bytearray(FILTER_BYTES)
        super().__init__(
            path,
            write_buffer_bytes=buffer_bytes,
            block_cache_bytes=buffer_bytes,
            index_bytes_max=buffer_bytes,
        )

    def get(self, key: bytes) -> bytes | None:
        return super().get(key) if self._may_have(key) else None

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        return [self.get(key) for key in keys]

    def write_down(self, step: Step) -> None:
        survey, ranges = self.survey(), self.reclaimer.weigh_ranges(step.cleared)
        self._write([], [], step.cleared)
        for keys, values in survey.passing(step.rows):
            self._write(keys, values, ())
        self._check_background()
        self._walker = Walker(self._database)
        self.reclaimer.note(survey.samples, ranges)
        self.blocks.adapt(self._database)

    def settle(self) -> None:
        """Wait until compactions have nearly caught up, and flush."""
        while self._number("num-files-at-level0") + MEMTABLES > FLUSHED_FILES_MAX:
            self._check_background()
            pause(_POLL_S)
        self.flush()

    def _check_background(self) -> None:
        """RocksDB would wait for room without an end, and stop the writes meanwhile."""
        if self._number("background-errors"):
            with suppress(Exception):  # Otherwise the flush of `close` would wait, too.
                self._database.set_options({"disable_auto_compactions": "true"})
            raise StorageFailed("cannot flush or compact the state database, so the disk is full or fails")

    def _number(self, name: str) -> int:
        return int(self._database.property_value(f"rocksdb.{name}") or 0)

    def _write(
        self, keys: Iterable[bytes], values: Iterable[bytes | None], cleared: Sequence[tuple[bytes, bytes]]
    ) -> None:
        for key in keys:
            at, bits = _bits_of(key)
            self._filter[at] |= bits
        super()._write(keys, values, cleared)

    def _may_have(self, key: bytes) -> bool:
        at, bits = _bits_of(key)
        return self._filter[at] & bits == bits


def _bits_of(key: bytes) -> tuple[int, int]:
    """Return a byte of the filter, and two bits in it."""
    number = hash(key) & 64 * FILTER_BYTES - 1
    return number >> 6, 1 << (number & 7) | 1 << (number >> 3 & 7)
