"""Consumer groups of a stream: what was delivered to whom, and is not acknowledged yet.

The rows of all groups of a stream lie together. Groups and consumers have numbers, which keep the other rows
short.

    g | name of a group                          group: number, last id, ...
    n | group | name of a consumer               number of the consumer
    c | group | consumer                         consumer: pending entries, seen-time, [active-time,] name
    p | group | id                               pending entry: consumer, time and number of deliveries
    i | group | consumer | id                    index: the pending entries of a consumer
    r | group | place                            id: the entries that XNACK has released, in that order
    t | group | place                            id: the other pending entries, by the time of their delivery

The last two are the *time index* (`stream_queues.py`). A group gets it with its first XNACK or XREADGROUP
CLAIM, so other groups pay nothing. From then on the rows of the group and of its pending entries are longer.

Keys that begin with `s` belong to `stream_spans.py`, and those with `d` to `stream_producers.py`.
"""

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from respraft.keyspace.rows.ordered_map import RANGE_ROWS_MIN, ROW_OVERHEAD_BYTES, Rows, end_of
from respraft.keyspace.types.stream_queues import NO_PLACE, Queue, make_place, shifted_end, time_at
from respraft.keyspace.unix_time import UnixTime, shifted

NOBODY: Final = 0
"""The consumer of a released entry. Its time of delivery is 0."""

NUMBER_MAX: Final = (1 << 32) - 1
"""Of a group or a consumer."""

NEVER_ACTIVE: Final = -1
"""The `active_ms` of a consumer that has not got an entry yet."""

_GROUPS: Final = b"g"
_NAMES: Final = b"n"
_CONSUMERS: Final = b"c"
_PENDING: Final = b"p"
_INDEX: Final = b"i"
_RELEASED: Final = b"r"
_BY_TIME: Final = b"t"

_ID_BYTES: Final = 16
_LOWEST_ID: Final = bytes(_ID_BYTES)
_HIGHEST_ID: Final = b"\xff" * _ID_BYTES

_ACKNOWLEDGED_MAX: Final = 100
"""After this many acknowledged entries, the group looks for its first pending entry. A search that begins
there meets few deleted rows, however many entries have passed through the group."""

_group: Final = struct.Struct(">I16sq16sIQII")
_consumer: Final = struct.Struct(">QQ")
_consumer_with_active: Final = struct.Struct(">QQq")
_HAS_ACTIVE: Final = 1 << 63
"""This bit of a consumer's first number says that its active-time is not its seen-time, and follows it."""
_pending: Final = struct.Struct(">IQQ")
_time_index: Final = struct.Struct(">QQ16s16s")
_number: Final = struct.Struct(">I").pack


class Pending(NamedTuple):
    """An entry that was delivered and is not acknowledged."""

    id: bytes
    consumer: int
    delivered_ms: int
    deliveries: int
    place: bytes
    """Where it is in the time index; empty without one."""


class _TimeIndex:
    """The pending entries of a group in the order in which XREADGROUP CLAIM takes them."""

    __slots__ = ("delivered", "released", "released_count", "serial")

    def __init__(self, rows: Rows, group: bytes, stored: bytes) -> None:
        self.serial, self.released_count, first_released, first_delivered = _time_index.unpack(stored)
        self.released = Queue(rows, _RELEASED + group, first_released)
        self.delivered = Queue(rows, _BY_TIME + group, first_delivered)

    def encode(self) -> bytes:
        firsts = self.released.first(), self.delivered.first()
        return _time_index.pack(self.serial, self.released_count, *firsts)

    def queue_of(self, consumer: int) -> Queue:
        return self.released if consumer == NOBODY else self.delivered

    def add(self, entry_id: bytes, consumer: int, delivered_ms: int) -> bytes:
        """Add an entry behind all others of its time, and return its place."""
        self.serial += 1
        place = make_place(delivered_ms, self.serial)
        self.queue_of(consumer).add(place, entry_id)
        if consumer == NOBODY:
            self.released_count += 1
        return place

    def remove(self, pending: Pending) -> None:
        self.queue_of(pending.consumer).remove(pending.place)
        if pending.consumer == NOBODY:
            self.released_count -= 1


class Consumer:
    """A consumer of a group. `Group.save` stores its changes."""

    __slots__ = ("active_ms", "name", "number", "pending", "seen_ms")

    def __init__(self, number: int, name: bytes, seen_ms: int, pending: int = 0) -> None:
        self.number = number
        self.name = name
        self.seen_ms = seen_ms
        """When it has last tried to read or to claim."""
        self.active_ms = seen_ms
        """When an entry has last become pending for it, or NEVER_ACTIVE."""
        self.pending = pending
        """How many entries are pending."""


class Group:
    """A consumer group. After a change, call `save`.

    `last_id` is the highest id that was delivered. XGROUP SETID can change it. `entries_read` says how many
    entries of the stream were read, or -1 if that is not known. `pending` and `consumers` are numbers.
    """

    __slots__ = (
        "_acknowledged",
        "_first_pending",
        "_found",
        "_last_consumer",
        "_loaded",
        "_number",
        "_rows",
        "_times",
        "consumers",
        "entries_read",
        "last_id",
        "name",
        "pending",
    )

    def __init__(self, rows: Rows, name: bytes, stored: bytes) -> None:
        """Open a group.

        Args:
            rows: The rows of all groups of the stream.
            name: The name of the group.
            stored: The value of the group's row.
        """
        self._rows = rows
        self._found: tuple[bytes, int] | None = None  # The name and number of the last `consumer`.
        self._loaded: dict[int, Consumer] = {}
        self.name = name
        (
            number,
            self.last_id,
            self.entries_read,
            self._first_pending,
            self._acknowledged,
            self.pending,
            self.consumers,
            self._last_consumer,
        ) = _group.unpack_from(stored)
        self._number = _number(number)
        self._times: _TimeIndex | None = None
        if len(stored) > _group.size:
            self._times = _TimeIndex(rows, self._number, stored[_group.size :])

    def save(self) -> None:
        """Store the group and its consumers."""
        for number, consumer in self._loaded.items():
            self._rows.put(_CONSUMERS + self._number + _number(number), _encode_consumer(consumer))
        stored = _group.pack(
            int.from_bytes(self._number, "big"),
            self.last_id,
            self.entries_read,
            self._first_pending,
            self._acknowledged,
            self.pending,
            self.consumers,
            self._last_consumer,
        )
        self._rows.put(_GROUPS + self.name, stored if self._times is None else stored + self._times.encode())

    def delete(self, *, in_bulk: bool = False) -> None:
        """Delete the group with its consumers and pending entries. `in_bulk`: many go as ranges, unread."""
        self._rows.delete(_GROUPS + self.name)
        for kind in (_NAMES, _CONSUMERS):
            self._delete_all(kind + self._number, unread=in_bulk and self.consumers >= RANGE_ROWS_MIN)
        for kind in (_PENDING, _INDEX) if self._times is None else (_PENDING, _INDEX, _RELEASED, _BY_TIME):
            self._delete_all(kind + self._number, unread=in_bulk and self.pending >= RANGE_ROWS_MIN)

    def memory(self, samples: int) -> int:
        """Estimate the memory of its rows from so many consumers. The rows of pending entries are alike."""
        size = ROW_OVERHEAD_BYTES + len(self.name) + _group.size
        for kind in (_NAMES, _CONSUMERS):
            size += self._rows.estimate(kind + self._number, self.consumers, samples)
        rows: int = self.pending * (2 if self._times is None else 3) - self.released
        return size + rows * (ROW_OVERHEAD_BYTES + _ID_BYTES + _pending.size)

    # Consumers.

    def consumer(self, name: bytes) -> Consumer | None:
        """Return a consumer, or None."""
        if self._found is not None and self._found[0] is name:  # The name may be too long to copy often.
            self._rows.budget.step(1)
            return self.consumer_of(self._found[1])
        number = self._rows.get(_NAMES + self._number + name)
        if number is None:
            return None
        self._found = name, int.from_bytes(number, "big")
        return self.consumer_of(self._found[1])

    def consumer_of(self, number: int) -> Consumer:
        """Return the consumer with a number, which a pending entry has."""
        consumer = self._loaded.get(number)
        if consumer is None:
            stored = self._rows.get(_CONSUMERS + self._number + _number(number))
            assert stored is not None, "a consumer group has lost a consumer"
            self._rows.budget.hold(len(stored))
            consumer = _decode_consumer(number, stored)
            self._loaded[number] = consumer
        return consumer

    def owner_of(self, pending: Pending) -> bytes:
        """Return the name of an entry's consumer; b"" for NOBODY."""
        return b"" if pending.consumer == NOBODY else self.consumer_of(pending.consumer).name

    def all_consumers(self) -> list[Consumer]:
        """Return all consumers in the order of their names."""
        prefix = _NAMES + self._number
        numbers = [number for _, number in self._rows.items(prefix, end_of(prefix))]
        return [self.consumer_of(int.from_bytes(number, "big")) for number in numbers]

    def create_consumer(self, name: bytes, now_ms: int, *, reuses: bool = False) -> Consumer:
        """Create a consumer. There is none of this name. `reuses`: `Compat.reuses_stream_numbers`."""
        self._last_consumer = self._free_number() if reuses else self._last_consumer + 1
        self.consumers += 1
        consumer = Consumer(self._last_consumer, name, now_ms)
        self._loaded[consumer.number] = consumer
        self._rows.put(_NAMES + self._number + name, _number(consumer.number), new=True)
        return consumer

    def _free_number(self) -> int:
        number: int = self._last_consumer % NUMBER_MAX + 1
        prefix = _CONSUMERS + self._number
        while (stored := self._rows.get(prefix + _number(number))) is not None:
            self._rows.budget.hold(len(stored))
            number = number % NUMBER_MAX + 1
        return number

    def delete_consumer(self, consumer: Consumer, *, in_bulk: bool = False) -> None:
        """Delete a consumer and its pending entries. `in_bulk`: many go as ranges."""
        self._found = None
        number = _number(consumer.number)
        index, prefix = _INDEX + self._number + number, _PENDING + self._number
        are_many = in_bulk and consumer.pending >= RANGE_ROWS_MIN
        if are_many and 2 * consumer.pending > self.pending:
            self._keep_pending_of_others(consumer)
        elif are_many and self._times is None:
            self._rows.delete_all(
                [prefix + key[-_ID_BYTES:] for key in self._rows.keys(index, end_of(index))]
            )
        else:
            for pending in list(self.pending_entries(consumer=consumer)):
                self._rows.delete(prefix + pending.id)
                if self._times is not None:
                    self._times.remove(pending)
        self._delete_all(index, unread=are_many)
        self._rows.delete(_NAMES + self._number + consumer.name)
        self._rows.delete(_CONSUMERS + self._number + number)
        del self._loaded[consumer.number]
        self.pending -= consumer.pending
        self.consumers -= 1

    def _keep_pending_of_others(self, consumer: Consumer) -> None:
        """Delete all pending entries as a range, and write those again that other consumers have."""
        prefix, number = _PENDING + self._number, _number(consumer.number)
        kept: dict[bytes, bytes] = {}
        if consumer.pending < self.pending:
            for key, stored in self._rows.items(prefix + self._first_pending, end_of(prefix), held=False):
                if not stored.startswith(number):
                    kept[key] = stored
        self._delete_all(prefix, unread=True)
        self._rows.put_new(list(kept), list(kept.values()))
        if self._times is not None:
            self._times.delivered.keep([stored[_pending.size :] for stored in kept.values()])

    # Pending entries.

    def find(self, entry_id: bytes) -> Pending | None:
        """Return a pending entry, or None."""
        stored = self._rows.get(_PENDING + self._number + entry_id)
        return None if stored is None else _decode_pending(entry_id, stored)

    def assign(self, entry_id: bytes, consumer: Consumer, delivered_ms: int, deliveries: int) -> None:
        """Make an entry pending for a consumer, or change how it is pending."""
        before = self.find(entry_id)
        if before is None or before.consumer != consumer.number:
            if before is not None:
                self._take_from(before)
            consumer.pending += 1
            self._rows.put(self._index_key(consumer.number, entry_id), b"", new=True)
        self._store(entry_id, before, consumer.number, delivered_ms, deliveries)

    def release(self, entry_id: bytes, deliveries: int) -> None:
        """Make an entry pending for NOBODY, behind all other released entries."""
        self.make_time_index()
        before = self.find(entry_id)
        if before is not None:
            self._take_from(before)
        self._store(entry_id, before, NOBODY, 0, deliveries)

    def acknowledge(self, entry_id: bytes) -> bool:
        """Remove an entry from the pending entries list (PEL); tell whether it was there."""
        pending = self.find(entry_id)
        if pending is None:
            return False
        self._take_from(pending)
        self._rows.delete(_PENDING + self._number + entry_id)
        if self._times is not None:
            self._times.remove(pending)
        self.pending -= 1
        self._acknowledged += 1
        if self._acknowledged >= _ACKNOWLEDGED_MAX or not self.pending:
            self._acknowledged = 0
            first = next(self.pending_entries(), None) if self.pending else None
            self._first_pending = _HIGHEST_ID if first is None else first.id
        return True

    def pending_entries(
        self,
        low: bytes = _LOWEST_ID,
        high: bytes = _HIGHEST_ID,
        *,
        consumer: Consumer | None = None,
        reverse: bool = False,
    ) -> Iterator[Pending]:
        """Yield the pending entries with low <= id <= high, of one consumer or of all.

        The group must not change meanwhile.
        """
        prefix = _PENDING + self._number
        if consumer is not None:
            prefix = _INDEX + self._number + _number(consumer.number)
        low = max(low, self._first_pending)
        if low > high:
            return
        for key, stored in self._rows.items(prefix + low, prefix + high + b"\0", reverse=reverse):
            entry_id = key[-_ID_BYTES:]
            pending = self.find(entry_id) if consumer is not None else _decode_pending(entry_id, stored)
            assert pending is not None, "a consumer has an entry that is not pending"
            yield pending

    # The time index.

    @property
    def has_time_index(self) -> bool:
        return self._times is not None

    @property
    def released(self) -> int:
        """Return how many pending entries have no consumer."""
        return 0 if self._times is None else self._times.released_count

    def make_time_index(self) -> None:
        """Make the time index, unless there is one. Entries of the same time get the order of their ids."""
        if self._times is None:
            times = _TimeIndex(self._rows, self._number, _time_index.pack(0, 0, NO_PLACE, NO_PLACE))
            for each in list(self.pending_entries()):
                stored = _pending.pack(each.consumer, each.delivered_ms, each.deliveries)
                place = times.add(each.id, each.consumer, each.delivered_ms)
                self._rows.put(_PENDING + self._number + each.id, stored + place)
            self._times = times

    def by_time(self) -> Iterator[Pending]:
        """Yield the entries of the time index, released ones first. The group must not change meanwhile."""
        assert self._times is not None, "the caller has made the index"
        for queue in (self._times.released, self._times.delivered):
            for _, entry_id in queue.items():
                pending = self.find(entry_id)
                assert pending is not None, "the time index has an entry that is not pending"
                yield pending

    def first_delivered_ms(self) -> int | None:
        """Return the time of the first entry of `by_time`; None if there is none."""
        assert self._times is not None, "the caller has checked that there is an index"
        place = min(self._times.released.first(), self._times.delivered.first())
        return None if place == NO_PLACE else time_at(place)

    def pass_over(self, pending: Pending) -> None:
        """Leave an entry out of `by_time`, because the stream no longer has it. It stays pending."""
        assert self._times is not None, "the entry comes from the index"
        self._times.queue_of(pending.consumer).remove(pending.place)

    def released_entries(self) -> list[Pending]:
        """Return the entries without a consumer, in the order of their release. This reads the whole PEL."""
        found = [each for each in self.pending_entries() if each.consumer == NOBODY] if self.released else []
        return sorted(found, key=lambda each: each.place)

    def _store(
        self, entry_id: bytes, before: Pending | None, consumer: int, delivered_ms: int, deliveries: int
    ) -> None:
        """Write the row of a pending entry, and keep the time index up to date."""
        if before is None:
            self.pending += 1
            self._first_pending = min(self._first_pending, entry_id)
        stored = _pending.pack(consumer, delivered_ms, deliveries)
        if self._times is not None:
            if before is not None:
                self._times.remove(before)
            stored += self._times.add(entry_id, consumer, delivered_ms)
        self._rows.put(_PENDING + self._number + entry_id, stored, new=before is None)

    def _take_from(self, pending: Pending) -> None:
        """Take a pending entry from its consumer, if it has one."""
        if pending.consumer != NOBODY:
            self.consumer_of(pending.consumer).pending -= 1
            self._rows.delete(self._index_key(pending.consumer, pending.id))

    def _index_key(self, consumer: int, entry_id: bytes) -> bytes:
        return b"".join((_INDEX, self._number, _number(consumer), entry_id))

    def _delete_all(self, prefix: bytes, *, unread: bool) -> None:
        if unread:
            self._rows.drop_range(prefix, end_of(prefix))
        else:
            self._rows.delete_range(prefix, end_of(prefix))


def idle_since(delivered_ms: int, unix_time: UnixTime) -> int:
    """Return the log's time from which XREADGROUP CLAIM counts. A delivery at 0 is at Unix time 0."""
    return delivered_ms or min(0, -unix_time.offset_ms)


def _encode_consumer(consumer: Consumer) -> bytes:
    if consumer.active_ms == consumer.seen_ms:
        return _consumer.pack(consumer.pending, consumer.seen_ms) + consumer.name
    marked = consumer.pending + _HAS_ACTIVE
    return _consumer_with_active.pack(marked, consumer.seen_ms, consumer.active_ms) + consumer.name


def _decode_consumer(number: int, stored: bytes) -> Consumer:
    pending, seen_ms = _consumer.unpack_from(stored)
    if pending < _HAS_ACTIVE:
        return Consumer(number, stored[_consumer.size :], seen_ms, pending)
    consumer = Consumer(number, stored[_consumer_with_active.size :], seen_ms, pending - _HAS_ACTIVE)
    consumer.active_ms = _consumer_with_active.unpack_from(stored)[2]
    return consumer


def _decode_pending(entry_id: bytes, stored: bytes) -> Pending:
    consumer, delivered_ms, deliveries = _pending.unpack_from(stored)
    return Pending(entry_id, consumer, delivered_ms, deliveries, stored[_pending.size :])


def create_group(rows: Rows, name: bytes, number: int, last_id: bytes, entries_read: int) -> Group:
    """Create a group.

    Args:
        rows: The rows of all groups of the stream.
        name: No other group has it.
        number: No other group of the stream has it.
        last_id: See `Group`.
        entries_read: See `Group`.
    """
    stored = _group.pack(number, last_id, entries_read, _HIGHEST_ID, 0, 0, 0, 0)
    rows.put(_GROUPS + name, stored, new=True)
    return Group(rows, name, stored)


def free_group_number(rows: Rows) -> int:
    """Return the lowest number that no group has."""
    used = {_group.unpack_from(stored)[0] for _, stored in rows.items(_GROUPS, end_of(_GROUPS))}
    return min(set(range(1, len(used) + 2)) - used)


def find_group(rows: Rows, name: bytes) -> Group | None:
    """Return the group of a name, or None."""
    stored = rows.get(_GROUPS + name)
    return None if stored is None else Group(rows, name, stored)


def all_groups(rows: Rows) -> list[Group]:
    """Return all groups in the order of their names."""
    found = list(rows.items(_GROUPS, end_of(_GROUPS)))
    return [Group(rows, key[len(_GROUPS) :], stored) for key, stored in found]


def shifted_row(key: bytes, stored: bytes, by_ms: int) -> tuple[bytes, bytes]:
    """Return a row of a stream with times that are so much later, if it is one of a group."""
    kind = key[:1]
    if kind in (_RELEASED, _BY_TIME):
        return shifted_end(key, by_ms), stored
    if kind == _CONSUMERS:
        consumer = _decode_consumer(0, stored)
        consumer.seen_ms, consumer.active_ms = (
            shifted(consumer.seen_ms, by_ms),
            shifted(consumer.active_ms, by_ms),
        )
        return key, _encode_consumer(consumer)
    if kind == _PENDING:
        each = _decode_pending(b"", stored)
        place = shifted_end(each.place, by_ms) if each.place else b""
        return key, _pending.pack(each.consumer, shifted(each.delivered_ms, by_ms), each.deliveries) + place
    if kind == _GROUPS and len(stored) > _group.size:  # It ends with the first places of its two queues.
        front = shifted_end(stored[: -len(NO_PLACE)], by_ms)
        return key, front + shifted_end(stored[-len(NO_PLACE) :], by_ms)
    return key, stored
