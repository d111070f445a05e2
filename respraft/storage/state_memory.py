"""A state store in memory, for tests and the simulator. It can lose unflushed writes, as a crash does.

RocksDB may flush by itself between two writes. So a crash can also keep some of the writes after the last
flush.
"""

import threading
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, Self

import msgspec

from respraft.storage.state_batches import Step
from respraft.storage.state_interface import StateStore

_LOCK: Final = threading.RLock()
"""A `ThreadedStateStore` writes on its thread while its owner iterates."""


class MemoryStateStore(StateStore):
    """Two dictionaries: the current rows, and the flushed rows."""

    def __init__(self) -> None:
        self._map: dict[bytes, bytes] = {}
        self._order: list[bytes] | None = None  # The sorted keys. None: they must be sorted again.
        self._disk: dict[bytes, bytes] = {}
        self._unflushed: list[tuple[dict[bytes, bytes | None], list[tuple[bytes, bytes]]]] = []
        self.checkpoints: dict[Path, bytes] = {}  # For `loaded`.

    @classmethod
    def loaded(cls, checkpoint: bytes) -> Self:
        """Return a new store with the flushed rows of a checkpoint."""
        store = cls()
        store._disk = msgspec.msgpack.decode(checkpoint, type=dict[bytes, bytes])
        store._map = dict(store._disk)
        return store

    def get(self, key: bytes) -> bytes | None:
        return self._map.get(key)

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        return [self._map.get(key) for key in keys]

    def iterate(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        with _LOCK:
            return iter([(key, self._map[key]) for key in self.keys(low, high, reverse=reverse)])

    def keys(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[bytes]:
        keys = self._between(low, high)
        return reversed(keys) if reverse else iter(keys)

    def write(self, puts: Mapping[bytes, bytes | None], cleared: Sequence[tuple[bytes, bytes]] = ()) -> None:
        step = (dict(puts), list(cleared))
        self._unflushed.append(step)
        with _LOCK:
            if _change(self._map, *step):
                self._order = None

    def write_down(self, step: Step) -> None:
        puts: dict[bytes, bytes | None] = {}
        for keys, values in step.rows:
            puts.update(zip(keys, values, strict=True))
        self.write(puts, step.cleared)
        self.flush()

    def flush(self) -> None:
        for puts, cleared in self._unflushed:
            _change(self._disk, puts, cleared)
        self._unflushed.clear()

    def checkpoint(self, path: Path) -> None:
        if path in self.checkpoints:
            raise OSError(f"checkpoint {path} exists")
        self.flush()
        self.checkpoints[path] = msgspec.msgpack.encode(dict(sorted(self._disk.items())))

    def close(self) -> None:
        self.flush()

    @property
    def unflushed_writes(self) -> int:
        """Number of writes that a crash may remove."""
        return len(self._unflushed)

    def crash(self, *, writes_kept: int = 0) -> None:
        """Lose the writes since the last flush, except for the first `writes_kept`."""
        del self._unflushed[writes_kept:]
        self.flush()
        self._map = dict(self._disk)
        self._order = None

    def _between(self, low: bytes, high: bytes) -> list[bytes]:
        with _LOCK:
            if self._order is None:
                self._order = sorted(self._map)
            return self._order[bisect_left(self._order, low) : bisect_left(self._order, high)]


def _change(
    target: dict[bytes, bytes], puts: Mapping[bytes, bytes | None], cleared: Sequence[tuple[bytes, bytes]]
) -> bool:
    """Apply one write. Return whether a key was added or removed."""
    changed = False
    for low, high in cleared:
        for key in [key for key in target if low <= key < high]:
            del target[key]
            changed = True
    for key, value in puts.items():
        if value is not None:
            changed = changed or key not in target
            target[key] = value
        elif target.pop(key, None) is not None:
            changed = True
    return changed
