"""The script cache: scripts by their SHA-1, in a database that clients cannot select.

A script of SCRIPT LOAD stays until SCRIPT FLUSH. Programs send many texts with EVAL that they never use
again, because they put values into them. So these are evicted, the oldest first (`generations.py`). Redis
does so since version 7.4.

    record "loaded"     bytes of all scripts of SCRIPT LOAD (8) | how many they are (8)
    collection 2^63     the scripts of SCRIPT LOAD
    other collections   the scripts of EVAL
"""

import struct
from typing import Final

from respraft.keyspace.database import Database
from respraft.keyspace.generations import ROW_OVERHEAD_BYTES, Generations
from respraft.keyspace.record import ELEMENTS, STRING, VALUE_AT, plain_header, prefix_of

LOADED_BYTES_MAX: Final = 64 << 20
"""For the scripts of SCRIPT LOAD. Each snapshot contains them."""

GENERATION_BYTES_MAX: Final = 4 << 20
"""Two generations have at least the last 10,000 texts of EVAL if these are short."""

_two_numbers: Final = struct.Struct(">QQ")
_LOADED: Final = b"loaded"
_LOADED_ROWS: Final = 1 << 63
"""No generation gets this number."""


class Scripts:
    def __init__(
        self,
        data: Database,
        generation_bytes_max: int = GENERATION_BYTES_MAX,
        loaded_bytes_max: int = LOADED_BYTES_MAX,
    ) -> None:
        """Open the cache in its database. All nodes must have the same limits."""
        self._data = data
        self._loaded_bytes_max = loaded_bytes_max
        self._loaded = prefix_of(ELEMENTS, data.number, _LOADED_ROWS)
        self._sent = Generations(data, generation_bytes_max)

    def __len__(self) -> int:
        """Return how many scripts of SCRIPT LOAD there are."""
        return self._counts()[1]

    def _counts(self) -> tuple[int, int]:
        record = self._data.get(_LOADED)
        return (0, 0) if record is None else _two_numbers.unpack_from(record, VALUE_AT)

    def get(self, name: bytes) -> bytes | None:
        """Return the text of a script, or None."""
        rows = self._data.collections.get(self._loaded) or self._data.rows(_LOADED_ROWS)
        text = rows.get(name)
        return text if text is not None else next(iter(self._sent.values(name)), None)

    def load(self, name: bytes, text: bytes, revision: int) -> bool:
        """Keep a script until `clear`. Return False if there is no room for it."""
        rows = self._data.rows(_LOADED_ROWS)
        if rows.get(name) is None:
            size, count = self._counts()
            size += len(text) + ROW_OVERHEAD_BYTES
            if size > self._loaded_bytes_max:
                return False
            rows.put(name, text, new=True)
            record = plain_header(STRING, revision) + _two_numbers.pack(size, count + 1)
            self._data.put(_LOADED, record, self._data.get(_LOADED))
        return True

    def note(self, name: bytes, text: bytes, revision: int) -> None:
        """Cache a script of EVAL. It may be evicted."""
        if self._data.rows(_LOADED_ROWS).get(name) is None and not self._sent.is_fresh(name):
            self._sent.put(name, text, revision)

    def clear(self) -> None:
        """Delete all scripts, in one step."""
        if self._data.count:
            self._data.clear()
