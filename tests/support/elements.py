"""Elements that clients add to collections of all types, and what must be there in the end.

Each element is a number that only one command adds. Some collections are queues: clients also take elements
out of them. The simulator and the tests with real nodes use this.
"""

from collections import Counter
from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any, Final, NamedTuple


class _Collection(NamedTuple):
    """Commands on a collection."""

    add: bytes
    """Adds the element %d."""
    read: bytes
    """Returns all elements."""
    take: bytes = b""
    """Removes an element and returns it."""


_COLLECTIONS: Final = {
    collection.read.split()[1]: collection
    for collection in (
        _Collection(b"HSET hash %d 1", b"HKEYS hash"),
        _Collection(b"SADD set %d", b"SMEMBERS set"),
        _Collection(b"ZADD sorted 1 %d", b"ZRANGE sorted 0 -1"),
        _Collection(b"GEOADD geo 13.4 52.5 %d", b"ZRANGE geo 0 -1"),
        _Collection(b"RPUSH list %d", b"LRANGE list 0 -1"),
        _Collection(b"XADD stream * element %d", b"XRANGE stream - +"),
        _Collection(b"SETBIT bitmap %d 1", b"GET bitmap"),
        _Collection(b"LPUSH queue %d", b"LRANGE queue 0 -1", b"RPOP queue"),
        _Collection(b"SADD bag %d", b"SMEMBERS bag", b"SPOP bag"),
        _Collection(b"ZADD heap 1 %d", b"ZRANGE heap 0 -1", b"ZPOPMIN heap"),
    )
}
"""By key."""


class Elements:
    """Several threads may use it."""

    def __init__(self) -> None:
        self.is_used = False
        self._numbers = count()
        self._added: dict[bytes, list[int]] = {key: [] for key in _COLLECTIONS}
        self._refused: dict[bytes, list[int]] = {key: [] for key in _COLLECTIONS}
        self._taken: dict[bytes, list[int]] = {key: [] for key in _COLLECTIONS}
        self._perhaps_taken: dict[bytes, list[None]] = {key: [] for key in _COLLECTIONS}

    def draw(self, rng: Random) -> tuple[bytes, ...]:
        """Return a command that adds a new element, or takes one."""
        self.is_used = True
        collection = _COLLECTIONS[rng.choice(list(_COLLECTIONS))]
        if collection.take and rng.random() < 0.5:
            return tuple(collection.take.split())
        return tuple((collection.add % next(self._numbers)).split())

    @property
    def count(self) -> int:
        """How many elements clients have added."""
        return sum(map(len, self._added.values()))

    def acknowledged(self, command: tuple[bytes, ...], reply: Any) -> None:
        """A client got this reply, as a RESP2 client sees it."""
        key = command[1]
        if not _takes(command):
            self._added[key].append(_element(command))
        elif reply:
            self._taken[key].append(int(reply[0] if isinstance(reply, list) else reply))

    def refused(self, command: tuple[bytes, ...]) -> None:
        """A client was told that the command will never run."""
        if not _takes(command):
            self._refused[command[1]].append(_element(command))

    def unknown(self, command: tuple[bytes, ...]) -> None:
        """A client got no reply. The command may have run."""
        if _takes(command):
            self._perhaps_taken[command[1]].append(None)

    def check(self, run: Callable[[tuple[bytes, ...]], Any]) -> None:
        """Check all collections. `run` runs a command, and returns the reply as a RESP2 client sees it."""
        for key, collection in _COLLECTIONS.items():
            left = _elements(run(tuple(collection.read.split())))
            seen = Counter(left + self._taken[key])
            repeated = [element for element, times in seen.items() if times > 1]
            assert not repeated, f"{key!r} had these elements more than once: {repeated}"
            refused = [element for element in self._refused[key] if element in seen]
            assert not refused, f"{key!r} had these elements, which were refused: {refused}"
            missing = [element for element in self._added[key] if element not in seen]
            assert len(missing) <= len(self._perhaps_taken[key]), f"{key!r} has lost some of {missing}"


def _takes(command: tuple[bytes, ...]) -> bool:
    return b" ".join(command) == _COLLECTIONS[command[1]].take


def _element(command: tuple[bytes, ...]) -> int:
    return int(command[2] if command[0] in (b"HSET", b"SETBIT") else command[-1])


def _elements(reply: Any) -> list[int]:
    """Return the elements in the reply of a command that reads all of them."""
    if isinstance(reply, list):
        return [int(each[1][1] if isinstance(each, list) else each) for each in reply]
    bits = "".join([f"{byte:08b}" for byte in reply or b""])
    return [position for position, bit in enumerate(bits) if bit == "1"]
