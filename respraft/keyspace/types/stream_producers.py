"""Idempotent producers of a stream: which entry XADD IDMP has added for each idempotent id (iid).

The rows lie beside those of the consumer groups (`stream_groups.py`). A stream has none until it uses IDMP.
A *pair* is the length of a producer's name (4), the name, and an iid.

    dh                             settings and counts
    di | pair                      entry id | place in `dt`
    dt | place                     pair: all iids, by the log's time at which they came
    dp | name                      number of the producer's iids | first place in `do`
    do | length | name | place     iid: those of one producer, in the order in which they came

An iid counts for `duration_s` of the log's time. Its rows stay until later iids come: each of them deletes
several that have expired. So the rows never outnumber the most iids that counted at one time.
"""

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from respraft.keyspace.rows.ordered_map import Rows, end_of
from respraft.keyspace.types.stream_queues import NO_PLACE, Queue, make_place, shifted_end, time_at

DEFAULT_DURATION_S: Final = 100
DEFAULT_SIZE_MAX: Final = 100

SWEPT_MAX: Final = 3
"""How many expired iids a new one deletes."""

_ALL: Final = b"d"
_HEAD: Final = b"dh"
_IIDS: Final = b"di"
_BY_TIME: Final = b"dt"
_PRODUCERS: Final = b"dp"
_BY_PRODUCER: Final = b"do"

_head: Final = struct.Struct(">IIQQQQQ16s")
_iid: Final = struct.Struct(">16s16s")
_producer: Final = struct.Struct(">I16s")
_length: Final = struct.Struct(">I")


class Remembered(NamedTuple):
    """An iid, and the entry that was added for it."""

    producer: bytes
    iid: bytes
    entry_id: bytes


class Producers:
    """After a change, call `save`.

    `duration_s` is how long an iid counts, and `size_max` how many a producer has at most. `iids` is the
    number of stored iids, expired ones included. `added` and `duplicates` count the calls of all times.
    """

    __slots__ = (
        "_by_time",
        "_producers",
        "_rows",
        "_serial",
        "added",
        "duplicates",
        "duration_s",
        "iids",
        "size_max",
    )

    def __init__(self, rows: Rows, stored: bytes | None) -> None:
        """Open the producers in `rows`. `stored` is the value of the head; None: there is none yet."""
        self._rows = rows
        (
            self.duration_s,
            self.size_max,
            self._producers,
            self.iids,
            self.added,
            self.duplicates,
            self._serial,
            first,
        ) = _head.unpack(stored or _head.pack(DEFAULT_DURATION_S, DEFAULT_SIZE_MAX, 0, 0, 0, 0, 0, NO_PLACE))
        self._by_time = Queue(rows, _BY_TIME, first)

    def save(self) -> None:
        """Store settings and counts."""
        counts = (self._producers, self.iids, self.added, self.duplicates, self._serial)
        self._rows.put(_HEAD, _head.pack(self.duration_s, self.size_max, *counts, self._by_time.first()))

    def configure(self, duration_s: int, size_max: int) -> None:
        """Change the settings, and forget all iids."""
        self.duration_s, self.size_max = duration_s, size_max
        self._rows.delete_range(_ALL, end_of(_ALL))
        self._by_time = Queue(self._rows, _BY_TIME)
        self._producers = self.iids = 0

    def memory(self, samples: int) -> int:
        """Estimate the memory of the rows from so many iids and producers. An iid has three similar rows."""
        rows = self._rows
        return 3 * rows.estimate(_IIDS, self.iids, samples) + rows.estimate(
            _PRODUCERS, self._producers, samples
        )

    def find(self, producer: bytes, iid: bytes, now_ms: int) -> bytes | None:
        """Return the id of the entry that was added for an iid; None if the iid is new or has expired."""
        stored = self._rows.get(_IIDS + _pair(producer, iid))
        if stored is None:
            return None
        entry_id: bytes
        entry_id, place = _iid.unpack(stored)
        return None if self._has_expired(place, now_ms) else entry_id

    def remember(self, producer: bytes, iid: bytes, entry_id: bytes, time_ms: int, now_ms: int) -> None:
        """Store an iid that `find` does not find. It counts from `time_ms` on."""
        for _ in range(SWEPT_MAX):
            if self._has_expired(self._by_time.first(), now_ms):
                self._forget(*_split(self._by_time.get(self._by_time.first())))
        self._forget(producer, iid)
        count, own = self._open(producer)
        if count >= self.size_max:
            self._forget(producer, own.get(own.first()))
            count, own = self._open(producer)
        self._serial += 1
        place, pair = make_place(time_ms, self._serial), _pair(producer, iid)
        self._rows.put(_IIDS + pair, _iid.pack(entry_id, place), new=True)
        self._by_time.add(place, pair)
        own.add(_own_place(place), iid)
        self._rows.put(_PRODUCERS + producer, _producer.pack(count + 1, own.first()), new=not count)
        if not count:
            self._producers += 1
        self.iids += 1
        self.added += 1

    def records(self, now_ms: int) -> list[Remembered]:
        """Return the iids that count, by producer. The oldest one of a producer comes first."""
        found: list[tuple[bytes, bytes, bytes, bytes]] = []
        for key, stored in self._rows.items(_IIDS, end_of(_IIDS)):
            entry_id, place = _iid.unpack(stored)
            if not self._has_expired(place, now_ms):
                producer, iid = _split(key[len(_IIDS) :])
                found.append((producer, _own_place(place), iid, entry_id))
        return [Remembered(producer, iid, entry_id) for producer, _, iid, entry_id in sorted(found)]

    def expired(self, now_ms: int) -> Iterator[bytes]:
        """Yield the producer of each stored iid that has expired."""
        for place, pair in self._by_time.items():
            if not self._has_expired(place, now_ms):
                return
            yield _split(pair)[0]

    def count_without(self, expired: dict[bytes, int]) -> tuple[int, int]:
        """Return the numbers of producers and of iids, without so many iids of each of these producers."""
        gone = sum([self._open(producer)[0] == count for producer, count in expired.items()])
        return self._producers - gone, self.iids - sum(expired.values())

    def _has_expired(self, place: bytes, now_ms: int) -> bool:
        return place != NO_PLACE and time_at(place) <= now_ms - 1000 * self.duration_s

    def _open(self, producer: bytes) -> tuple[int, Queue]:
        """Return the number of a producer's iids, and their queue."""
        count, first = _producer.unpack(self._rows.get(_PRODUCERS + producer) or _producer.pack(0, NO_PLACE))
        return count, Queue(self._rows, _BY_PRODUCER + _pair(producer, b""), first)

    def _forget(self, producer: bytes, iid: bytes) -> None:
        """Delete an iid if it is there, and a producer with its last one."""
        key = _IIDS + _pair(producer, iid)
        self._rows.budget.touch(len(key))
        stored = self._rows.get(key)
        if stored is None:
            return
        _, place = _iid.unpack(stored)
        count, own = self._open(producer)
        self._rows.delete(key)
        self._by_time.remove(place)
        own.remove(_own_place(place))
        self.iids -= 1
        if count > 1:
            self._rows.put(_PRODUCERS + producer, _producer.pack(count - 1, own.first()))
        else:
            self._rows.delete(_PRODUCERS + producer)
            self._producers -= 1


def find_producers(rows: Rows) -> Producers | None:
    """Return the producers of a stream; None if it has never used IDMP."""
    stored = rows.get(_HEAD)
    return None if stored is None else Producers(rows, stored)


def _own_place(place: bytes) -> bytes:
    """Return where an iid is among those of its producer: only its serial number counts."""
    return bytes(8) + place[8:]


def _pair(producer: bytes, iid: bytes) -> bytes:
    return _length.pack(len(producer)) + producer + iid


def _split(pair: bytes) -> tuple[bytes, bytes]:
    end = _length.size + _length.unpack_from(pair)[0]
    return pair[_length.size : end], pair[end:]


def shifted_row(key: bytes, stored: bytes, by_ms: int) -> tuple[bytes, bytes]:
    """Return a row of a stream with times that are so much later, if it is one of the producers."""
    if key[:2] in (_BY_TIME, _BY_PRODUCER):
        return shifted_end(key, by_ms), stored
    return key, shifted_end(stored, by_ms) if key[:1] == _ALL else stored
