"""A worker's copy of the state: a checkpoint, which never changes, and the worker's changes in memory."""

import shutil
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future
from itertools import repeat
from operator import itemgetter
from pathlib import Path
from typing import Final

from rocksdict import SstFileWriter

from respraft.storage.dead_rows import BULKY_BYTES, Sample
from respraft.storage.interface import StorageFailed
from respraft.storage.key_ranges import KeyRanges, Row, overlaid
from respraft.storage.state import INGESTING, RocksStateStore, state_options
from respraft.storage.state_batches import PUTS_AT_ONCE, Step, in_order
from respraft.storage.state_interface import StateStore

_MEMTABLE_BYTES: Final = 1 << 20
"""It stays empty."""

FREE_BYTES_MIN: Final = 16 << 20
"""Disk space that a worker leaves free. A node stops if its own write fails."""


class CopyStateStore(StateStore):
    """Nothing is durable here. Several processes may use the same checkpoint."""

    def __init__(self, checkpoint: Path, *, block_cache_bytes: int) -> None:
        """Open a checkpoint. Raises StorageFailed."""
        self._base = RocksStateStore(
            checkpoint,
            write_buffer_bytes=_MEMTABLE_BYTES,
            block_cache_bytes=block_cache_bytes,
            read_only=True,
        )
        self._keys: list[bytes] = []  # Of the changed rows, in order.
        self._values: list[bytes | None] = []
        self._by_key: dict[bytes, bytes | None] | None = None  # A long write never reads its changes here.
        self._present: list[bytes] | None = None  # The keys that are not deleted.
        self._cleared = KeyRanges()
        self._hidden = KeyRanges()  # See `overlaid`.

    @property
    def cleared(self) -> list[tuple[bytes, bytes]]:
        """Ranges in which the rows of the checkpoint are deleted. They are sorted, and do not overlap."""
        return self._cleared.ranges()

    @property
    def _rows(self) -> dict[bytes, bytes | None]:
        if self._by_key is None:
            self._by_key = dict(zip(self._keys, self._values, strict=True))
        return self._by_key

    def get(self, key: bytes) -> bytes | None:
        if self._keys and key in self._rows:
            return self._rows[key]
        return None if self._cleared.has(key) else self._base.get(key)

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        values = self._base.get_many(keys)
        if self._cleared:
            values = [
                None if self._cleared.has(key) else value for key, value in zip(keys, values, strict=True)
            ]
        return list(map(self._rows.get, keys, values, strict=False)) if self._rows else values

    def iterate(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        return self._merged(low, high, reverse=reverse, values=True)

    def keys(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[bytes]:
        return map(itemgetter(0), self._merged(low, high, reverse=reverse, values=False))

    def begin_scan(self, low: bytes = b"") -> Future[Iterator[tuple[bytes, bytes]]]:
        return super().begin_scan(low) if self._keys or self._cleared else self._base.begin_scan(low)

    def write(self, puts: Mapping[bytes, bytes | None], cleared: Sequence[tuple[bytes, bytes]] = ()) -> None:
        self.write_down(Step(iter([(list(puts), list(puts.values()))]), cleared, len(puts), 0))

    def write_down(self, step: Step) -> None:
        rows, order = dict(self._rows), self._keys  # Iterators keep the old one.
        for low, high in step.cleared:
            self._cleared.add(low, high)
            for key in order[bisect_left(order, low) : bisect_left(order, high)]:
                rows.pop(key, None)
        keys: list[bytes] = []
        values: list[bytes | None] = []
        for more_keys, more_values in step.rows:
            keys += more_keys
            values += more_values
        if rows:
            rows.update(zip(keys, values, strict=True))
            keys, values = list(rows), list(rows.values())
        self._keys, self._values = in_order(keys, values)
        self._by_key = self._present = None
        self._hidden = KeyRanges(self.cleared)

    def flush(self) -> None:
        """Do nothing: the changes stay in memory."""

    def checkpoint(self, path: Path) -> None:
        raise OSError(f"cannot create the checkpoint {path}: a copy has no files of its own")

    def close(self) -> None:
        self._base.close()

    def save(self, path: Path) -> bool:
        """Write the changed rows into a durable table file, for `RocksStateStore.ingest`.

        Returns:
            False if nothing has changed. Then there is no file.

        Raises:
            StorageFailed: For example, the disk is full.
        """
        if not self._keys and not self.cleared:
            return False
        size = sum(map(len, self._keys)) + sum(map(len, filter(None, self._values)))
        try:
            if (free := shutil.disk_usage(path.parent).free) < size + FREE_BYTES_MIN:
                raise OSError(f"{free} bytes are free on the disk, but {size + FREE_BYTES_MIN} are needed")
            writer = SstFileWriter(state_options(_MEMTABLE_BYTES, _MEMTABLE_BYTES))
            writer.open(str(path))
            if self.cleared:
                del writer[INGESTING]
            for key, value in zip(self._keys, self._values, strict=True):
                if value is None:
                    del writer[key]
                else:
                    writer[key] = value
            writer.finish()
        except Exception as error:
            raise StorageFailed(f"cannot write the changes to {path}: {error}") from error
        return True

    def samples(self) -> list[Sample]:
        """Return samples of the rows of the checkpoint that the changed rows replace, and the bulky rows."""
        survey, keys, start = self._base.survey(), self._keys, 0
        while start < len(keys):  # The keys of a block have the same first byte.
            most = min(start + PUTS_AT_ONCE, len(keys))
            end = bisect_right(keys, keys[start][:1], start, most, key=itemgetter(slice(1)))
            survey.look_at(keys[start:end], self._values[start:end])
            start = end
        return survey.samples + [
            Sample(key, key, key, 0, deleted=False, bulky_bytes=len(value))
            for key, value in zip(keys, self._values, strict=True)
            if value is not None and len(value) >= BULKY_BYTES
        ]

    def _merged(self, low: bytes, high: bytes, *, reverse: bool, values: bool) -> Iterator[Row]:
        def below(start: bytes, end: bytes | None) -> Iterator[Row]:
            if values:
                return self._base.iterate(start, end or high, reverse=reverse)
            return zip(self._base.keys(start, end or high, reverse=reverse), repeat(b""))

        if not (self._rows or self._cleared):
            return below(low, high)
        if self._present is None:
            self._present = [key for key, value in self._rows.items() if value is not None]
        places = range(bisect_left(self._present, low), bisect_left(self._present, high))
        present = map(self._present.__getitem__, places[::-1] if reverse else places)
        return overlaid(self._rows, present, self._hidden, below, low, high, reverse=reverse)
