"""A worker's copy of the state: a checkpoint, which never changes, and the worker's changes in memory."""

import shutil
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, groupby, islice
from operator import itemgetter
from pathlib import Path
from typing import Final

from rocksdict import SstFileWriter

from respraft.storage.dead_rows import Sample
from respraft.storage.interface import StorageFailed
from respraft.storage.state import INGESTING, RocksStateStore, state_options
from respraft.storage.state_batches import PUTS_AT_ONCE, Step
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
        self._rows: dict[bytes, bytes | None] = {}
        self._order: list[bytes] | None = None  # The sorted keys of `_rows`. None: they must be sorted again.
        self.cleared: list[tuple[bytes, bytes]] = []
        """Ranges in which the rows of the checkpoint are deleted. They are sorted, and do not overlap."""

    def get(self, key: bytes) -> bytes | None:
        if key in self._rows:
            return self._rows[key]
        return None if self.cleared and self._is_cleared(key) else self._base.get(key)

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        values = self._base.get_many(keys)
        if self.cleared:
            values = [
                None if self._is_cleared(key) else value for key, value in zip(keys, values, strict=True)
            ]
        return list(map(self._rows.get, keys, values)) if self._rows else values

    def iterate(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        parts = [self._base.iterate(*part, reverse=reverse) for part in self._uncleared(low, high, reverse)]
        stored = chain.from_iterable(parts)
        changed = self._changed(low, high, reverse)
        if not changed:
            return stored
        return _merged(stored, map(self._sorted().__getitem__, changed), self._rows, reverse)

    def keys(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[bytes]:
        if self._changed(low, high, reverse):
            return (key for key, _ in self.iterate(low, high, reverse=reverse))
        parts = [self._base.keys(*part, reverse=reverse) for part in self._uncleared(low, high, reverse)]
        return chain.from_iterable(parts)

    def write(self, puts: Mapping[bytes, bytes | None], cleared: Sequence[tuple[bytes, bytes]] = ()) -> None:
        self.write_down(Step(iter([(list(puts), list(puts.values()))]), cleared, len(puts), 0))

    def write_down(self, step: Step) -> None:
        rows = dict(self._rows)  # Iterators keep the old one.
        for low, high in step.cleared:
            for place in self._changed(low, high, reverse=False):
                rows.pop(self._sorted()[place], None)
        for keys, values in step.rows:
            rows.update(zip(keys, values, strict=True))
        self._rows, self._order = rows, None
        self.cleared = _united([*self.cleared, *step.cleared])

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
        rows = self._rows
        if not rows and not self.cleared:
            return False
        size = sum(map(len, rows)) + sum(map(len, filter(None, rows.values())))
        try:
            if (free := shutil.disk_usage(path.parent).free) < size + FREE_BYTES_MIN:
                raise OSError(f"{free} bytes are free on the disk, but {size + FREE_BYTES_MIN} are needed")
            writer = SstFileWriter(state_options(_MEMTABLE_BYTES, _MEMTABLE_BYTES))
            writer.open(str(path))
            if self.cleared:
                del writer[INGESTING]
            for key in self._sorted():
                value = rows[key]
                if value is None:
                    del writer[key]
                else:
                    writer[key] = value
            writer.finish()
        except Exception as error:
            raise StorageFailed(f"cannot write the changes to {path}: {error}") from error
        return True

    def samples(self) -> list[Sample]:
        """Return samples of the rows of the checkpoint that the changed rows replace."""
        survey, order = self._base.survey(), self._sorted()
        for _, of_kind in groupby(order, key=itemgetter(slice(1))):
            while keys := list(islice(of_kind, PUTS_AT_ONCE)):
                survey.look_at(keys, list(map(self._rows.__getitem__, keys)))
        return survey.samples

    def _is_cleared(self, key: bytes) -> bool:
        place = bisect_left(self.cleared, (key + b"\0",))
        return place > 0 and key < self.cleared[place - 1][1]

    def _uncleared(self, low: bytes, high: bytes, reverse: bool) -> list[tuple[bytes, bytes]]:
        """Return the parts of a range in which the rows of the checkpoint count."""
        parts = []
        for place in range(max(0, bisect_left(self.cleared, (low,)) - 1), len(self.cleared)):
            begin, end = self.cleared[place]
            if begin >= high:
                break
            if low < begin:
                parts.append((low, begin))
            low = max(low, end)
        if low < high:
            parts.append((low, high))
        return parts[::-1] if reverse else parts

    def _sorted(self) -> list[bytes]:
        if self._order is None:
            self._order = sorted(self._rows)
        return self._order

    def _changed(self, low: bytes, high: bytes, reverse: bool) -> range:
        """Return where `_sorted` has the keys of a range."""
        places = range(bisect_left(self._sorted(), low), bisect_left(self._sorted(), high))
        return places[::-1] if reverse else places


def _united(ranges: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    united: list[tuple[bytes, bytes]] = []
    for low, high in sorted(ranges):
        if united and low <= united[-1][1]:
            united[-1] = united[-1][0], max(united[-1][1], high)
        elif low < high:
            united.append((low, high))
    return united


def _merged(
    stored: Iterator[tuple[bytes, bytes]],
    changed: Iterable[bytes],
    rows: dict[bytes, bytes | None],
    reverse: bool,
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the stored rows, with the changed ones in their places."""
    row = next(stored, None)
    for key in changed:
        while row is not None and (row[0] >= key if reverse else row[0] <= key):
            if row[0] != key:
                yield row
            row = next(stored, None)
        value = rows[key]
        if value is not None:
            yield key, value
    if row is not None:
        yield row
        yield from stored
