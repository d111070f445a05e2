"""A cache of the vectors of one field, which excludes most of them from a search at the speed of BLAS.

It never decides a result: `vectors.distances` ranks the rows that it cannot exclude.

**The bound.** Let u be 2^-24. A product of two vectors of d numbers in float32 is off by at most g |x| |q|,
with g = n u / (1 - n u) and n = d, in any order of additions. Rounding doubles to float32 adds 2 to n, and 2
more cover underflows. That holds for lengths within `LENGTHS`. Other rows get NaN, which is never excluded.
`SLACK` covers all arithmetic in doubles, here and in `distances`. A row whose lower bound is above the k-th
lowest upper bound has k rows in front of it.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final

from respraft.search import vectors
from respraft.search.schema import Field

LENGTHS: Final = (2.0**-30, 2.0**30)
SLACK: Final = 1e-10

ROW_OVERHEAD_BYTES: Final = 200
"""Besides its key: a length, two places in containers, and the arrays of a search."""

GATHERED_SHARE: Final = 4
"""Fewer than one in so many rows are copied before they are multiplied. Otherwise all rows are multiplied."""

IDLE_SEARCHES: Final = 16
"""A matrix gives way to another one if so many searches have not used it."""


class Matrix:
    def __init__(self, field: Field, capacity: int, key_bytes: int) -> None:
        """Begin empty, with room for so many vectors and bytes of their keys."""
        import numpy as np

        self.bytes: Final = bytes_for(field, capacity, key_bytes)
        self.used_at = 0
        self.filled_to: bytes | None = b""
        """The keys before this one were read. None: all."""
        self.changed: dict[bytes, None] = {}
        """These have to be read again."""
        self.is_full = False
        """It lacks vectors, and must be replaced."""
        self._field: Final = field
        self._size: Final = vectors.size_of(field.number_type, field.dimensions)
        self._rows: Final = np.empty((capacity, field.dimensions), np.float32)
        self._lengths: Final = np.empty(capacity)
        self._keys: Final[list[bytes]] = []
        self._places: Final[dict[bytes, int]] = {}
        self._several: Final[set[bytes]] = set()  # Keys with more than one vector. They have no row.
        self._key_bytes_left = key_bytes

    def __len__(self) -> int:
        return len(self._keys)

    def note(self, key: bytes) -> None:
        """Note that the vectors of a key may have changed."""
        if not self.is_full and key not in self.changed:
            self.changed[key] = None
            self._key_bytes_left -= len(key)
            self.is_full = self._key_bytes_left < 0 or len(self.changed) > len(self._rows)

    def put(self, found: Sequence[tuple[bytes, bytes | None]]) -> None:
        """Take the present vectors of some keys. None: the key has none."""
        for key, _ in found:
            self._remove(key)
        for key, joined in found:
            self._key_bytes_left -= len(key) if joined else 0
            if joined and len(joined) != self._size:
                self._several.add(key)
        single = {key: joined for key, joined in found if joined and len(joined) == self._size}
        start, end = len(self._keys), len(self._keys) + len(single)
        self.is_full |= end + len(self._several) > len(self._rows) or self._key_bytes_left < 0
        if single and not self.is_full:
            self._rows[start:end], self._lengths[start:end] = self._decoded(b"".join(single.values()))
            self._places.update(zip(single, range(start, end), strict=True))
            self._keys.extend(single)

    def survivors(
        self,
        query: bytes,
        count: int | None,
        radius: float,
        among: Iterable[bytes] | None,
        without: Iterable[bytes],
    ) -> list[bytes]:
        """Return all keys that may be among the `count` nearest, or else within a radius.

        Args:
            query: A vector.
            count: None for a range.
            radius: Of the range.
            among: Only these keys count. None: all.
            without: These do not count.
        """
        import numpy as np

        several, places = self._several, self._places
        counts = np.full(len(self), among is None)
        if among is not None:
            among = list(among)
            several = several.intersection(among)
            counts[[places[key] for key in among if key in places]] = True
        counts[[places[key] for key in without if key in places]] = False
        rows = np.flatnonzero(counts)
        with np.errstate(all="ignore"):
            about, error = self._estimate(query, rows)
            if count is not None:  # NaN sorts last, and excludes nothing.
                radius = (
                    np.partition(about + error, count - 1)[count - 1] if 0 < count <= len(rows) else np.inf
                )
            kept = rows[~(about - error > radius)]
        return [*[self._keys[row] for row in kept.tolist()], *sorted(several)]

    def _estimate(self, query: bytes, rows: Any) -> tuple[Any, Any]:
        """Return about the distances of some rows, and how far each may be off."""
        import numpy as np

        [target], [length] = self._decoded(query)
        if len(rows) * GATHERED_SHARE < len(self):
            pieces = np.array_split(rows, 1 + len(rows) * len(target) // (1 << 18))
            products = np.concatenate([self._rows[piece] @ target for piece in pieces]).astype(np.float64)
        else:
            products = (self._rows[: len(self)] @ target)[rows].astype(np.float64)
        lengths = self._lengths[rows]
        both, roundings = lengths * length, (len(target) + 4) * 2.0**-24
        share = roundings / (1 - roundings)
        if self._field.metric == b"COSINE":
            return 1 - products / both, share + SLACK
        if self._field.metric == b"IP":
            return 1 - products, share * both + SLACK * (1 + both)
        return lengths**2 + length**2 - 2 * products, 2 * share * both + SLACK * (lengths + length) ** 2

    def _decoded(self, joined: bytes) -> tuple[Any, Any]:
        """Return vectors in float32, and their lengths."""
        import numpy as np

        with np.errstate(all="ignore"):
            rows = vectors.as_doubles(joined, self._field.number_type).reshape(-1, self._field.dimensions)
            lengths = np.sqrt(np.einsum("ij,ij->i", rows, rows))
            return rows.astype(np.float32), np.where(
                (lengths > LENGTHS[0]) & (lengths < LENGTHS[1]), lengths, np.nan
            )

    def _remove(self, key: bytes) -> None:
        """Forget a key. The last row takes its place."""
        self._key_bytes_left += len(key) * (
            (key in self.changed) + (key in self._several) + (key in self._places)
        )
        self.changed.pop(key, None)
        self._several.discard(key)
        if (place := self._places.pop(key, None)) is not None:
            last = self._keys.pop()
            if last != key:
                self._keys[place], self._places[last] = last, place
                self._rows[place], self._lengths[place] = self._rows[len(self)], self._lengths[len(self)]


class Matrices:
    """Those of one keyspace, by the collection of their index and the position of their field."""

    def __init__(self, bytes_max: int = 0) -> None:
        self.bytes = 0
        self._bytes_max: Final = bytes_max
        self._matrices: Final[dict[tuple[int, int], Matrix]] = {}
        self._searches = 0

    def get(self, collection: int, position: int, field: Field, documents: int) -> Matrix | None:
        """Return the matrix of a field, or a new one. None: there is no memory for it."""
        self._searches += 1
        matrix = self._matrices.get((collection, position))
        if matrix is None or matrix.is_full:
            key_bytes = 256 if matrix is None else 1024  # Keys may have been what filled it.
            capacity = documents + documents // 2 + 64
            self._drop([(collection, position)])
            if self.bytes + bytes_for(field, capacity, capacity * key_bytes) > self._bytes_max:
                self._drop(
                    [
                        name
                        for name, each in self._matrices.items()
                        if self._searches - each.used_at > IDLE_SEARCHES
                    ]
                )
            capacity = min(capacity, (self._bytes_max - self.bytes) // bytes_for(field, 1, key_bytes))
            if capacity < documents:
                return None
            matrix = self._matrices[collection, position] = Matrix(field, capacity, capacity * key_bytes)
            self.bytes += matrix.bytes
        matrix.used_at = self._searches
        return matrix

    def note(self, collection: int, position: int, key: bytes) -> None:
        """Note that a write changes the vectors of a key. The write may be undone."""
        if (matrix := self._matrices.get((collection, position))) is not None:
            matrix.note(key)

    def forget(self, collection: int | None = None) -> None:
        """Drop the matrices of an index, or all."""
        self._drop([name for name in self._matrices if collection in (None, name[0])])

    def _drop(self, names: list[tuple[int, int]]) -> None:
        for name in names:
            if name in self._matrices:
                self.bytes -= self._matrices.pop(name).bytes


def bytes_for(field: Field, capacity: int, key_bytes: int) -> int:
    """Return the most memory that a matrix takes."""
    return capacity * (4 * field.dimensions + ROW_OVERHEAD_BYTES) + key_bytes
