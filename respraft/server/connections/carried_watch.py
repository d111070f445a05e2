"""The watched keys of a proxied connection, in the compressed form that its proxy carries to the next node.

Each WATCH adds a *part*, so that its cost does not grow with the keys before it.
"""

import zlib
from typing import Annotated, Final

import msgspec

from respraft.engine.multi import Watched
from respraft.keyspace.rows.record import DATABASES
from respraft.proxy.wire import NUMBER_MAX, Number
from respraft.server.clients.multi import WATCHED_BYTES_MAX, WATCHED_MAX, Watch

PACKED_BYTES_MAX: Final = 48 << 10
"""If the keys take more, the EXEC of a resumed connection returns nil. 10,000 numbered names fit, or 2,000
with a UUID."""

Database = Annotated[int, msgspec.Meta(ge=0, lt=DATABASES)]
Revision = Annotated[int, msgspec.Meta(ge=-NUMBER_MAX, le=NUMBER_MAX)]

_KEY_BYTES_MAX: Final = 40
"""Of a key in an uncompressed part, besides its name."""

_decode: Final = msgspec.msgpack.Decoder(
    tuple[list[Database], list[bytes], list[Revision], list[Number]]
).decode


def packed(watch: Watch) -> list[bytes] | None:
    """Return the parts for all watched keys. None: they do not fit."""
    if watch.parts is not None and watch.packed < len(watch.revisions):
        parts = [*watch.parts, _part_of(watch.since_watch(watch.packed))]
        if watch.parts and sum(map(len, parts)) > PACKED_BYTES_MAX:  # Small parts hardly compress.
            parts = [_part_of(watch.since_watch())]
        watch.parts = parts if sum(map(len, parts)) <= PACKED_BYTES_MAX else None
        watch.packed = len(watch.revisions)
    return watch.parts


def unpacked(parts: list[bytes]) -> list[Watched] | None:
    """Return the keys of such parts. None: no node has made them."""
    watched: list[Watched] = []
    room = WATCHED_BYTES_MAX + _KEY_BYTES_MAX * WATCHED_MAX
    for part in parts:
        try:
            encoded = zlib.decompressobj().decompress(part, max(1, room))
            watched += [Watched(*each) for each in zip(*_decode(encoded), strict=True)]
        except zlib.error, msgspec.DecodeError, ValueError:
            return None
        room -= len(encoded)
    return watched if len(watched) <= WATCHED_MAX else None


def _part_of(watched: list[Watched]) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(list(zip(*watched, strict=True))), 3)
