"""The order in which the members of a hash or set were added, while it has rows and reports `listpack`.

    orders    "i" -> a digest of each name (8), in order

So the members have the same rows as in a hash table, and a change of a value does not touch this one.
"""

import struct
from collections.abc import Callable
from typing import Final

from xxhash import xxh3_64_digest, xxh3_64_intdigest

from respraft.keyspace.rows.ordered_map import Rows

_DIGEST_BYTES: Final = 8
_KEY: Final = b"i"


def create(orders: Rows, names: list[bytes]) -> None:
    """Store the order of the first names."""
    orders.put(_KEY, b"".join(map(xxh3_64_digest, names)), new=True)


def append(orders: Rows, names: list[bytes]) -> None:
    """Add new names at the end."""
    orders.put(_KEY, _digests(orders) + b"".join(map(xxh3_64_digest, names)))


def remove(orders: Rows, names: list[bytes]) -> None:
    """Remove names that are there."""
    digests = _digests(orders)
    for name in names:
        digests = _without(digests, xxh3_64_digest(name))
    orders.put(_KEY, digests)


def move(orders: Rows, name: bytes, *, front: bool) -> None:
    """Move a name that is there to the front, or to the end."""
    digest = xxh3_64_digest(name)
    others = _without(_digests(orders), digest)
    orders.put(_KEY, digest + others if front else others + digest)


def drop(orders: Rows) -> None:
    """Delete the order."""
    orders.delete(_KEY)


def position_of(orders: Rows) -> Callable[[bytes], int]:
    """Return the sort key of the names. Two names with the same digest get the same position."""
    digests = _digests(orders)
    count = len(digests) // _DIGEST_BYTES
    positions: dict[int, int] = dict(zip(struct.unpack(f">{count}Q", digests), range(count), strict=True))
    return lambda name: positions[xxh3_64_intdigest(name)]


def _digests(orders: Rows) -> bytes:
    digests = orders.get(_KEY)
    assert digests is not None, "the order of a listpack is missing"
    return digests


def _without(digests: bytes, digest: bytes) -> bytes:
    at = digests.index(digest)
    while at % _DIGEST_BYTES:
        at = digests.index(digest, at + 1)
    return digests[:at] + digests[at + _DIGEST_BYTES :]
