"""Consumer groups of a stream: what was delivered to whom, and is not acknowledged yet.

The rows of all groups of a stream lie together. Groups and consumers have numbers, which keep the other rows
short.

    g | name of a group                          group: number, last id, ...
    n | group | name of a consumer               number of the consumer
    c | group | consumer                         consumer: pending entries, last activity, name
    p | group | id                               pending entry: consumer, time and number of deliveries
    i | group | consumer | id                    index: the pending entries of a consumer

Keys that begin with `s` belong to `stream_spans.py`.
"""

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from respraft.keyspace.rows import Rows, end_of

_GROUPS: Final = b"g"
_NAMES: Final = b"n"
_CONSUMERS: Final = b"c"
_PENDING: Final = b"p"
_INDEX: Final = b"i"

_ID_BYTES: Final = 16
_LOWEST_ID: Final = bytes(_ID_BYTES)
_HIGHEST_ID: Final = b"\xff" * _ID_BYTES

_ACKNOWLEDGED_MAX: Final = 100
"""After this many acknowledged entries, the group looks for its first pending entry. A search that begins
there meets few deleted rows, however many entries have passed through the group."""

_group: Final = struct.Struct(">I16sq16sIQII")
_consumer: Final = struct.Struct(">QQ")
_pending: Final = struct.Struct(">IQQ")
_number: Final = struct.Struct(">I").pack


class Pending(NamedTuple):
    """An entry that was delivered and is not acknowledged."""

    id: bytes
    consumer: int
    delivered_ms: int
    deliveries: int


class Consumer:
    """A consumer of a group. `Group.save` stores its changes."""

    __slots__ = ("name", "number", "pending", "seen_ms")

    def __init__(self, number: int, name: bytes, seen_ms: int, pending: int = 0) -> None:
        self.number = number
        self.name = name
        self.seen_ms = seen_ms
        """When it has last read or claimed."""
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
        "_last_consumer",
        "_loaded",
        "_number",
        "_rows",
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
        ) = _group.unpack(stored)
        self._number = _number(number)

    def save(self) -> None:
        """Store the group and its consumers."""
        for number, consumer in self._loaded.items():
            stored = _consumer.pack(consumer.pending, consumer.seen_ms) + consumer.name
            self._rows.put(_CONSUMERS + self._number + _number(number), stored)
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
        self._rows.put(_GROUPS + self.name, stored)

    def delete(self) -> None:
        """Delete the group with its consumers and pending entries."""
        self._rows.delete(_GROUPS + self.name)
        for kind in (_NAMES, _CONSUMERS, _PENDING, _INDEX):
            self._delete_all(kind + self._number)

    # Consumers.

    def consumer(self, name: bytes) -> Consumer | None:
        """Return a consumer, or None."""
        number = self._rows.get(_NAMES + self._number + name)
        return None if number is None else self.consumer_of(int.from_bytes(number, "big"))

    def consumer_of(self, number: int) -> Consumer:
        """Return the consumer with a number, which a pending entry has."""
        consumer = self._loaded.get(number)
        if consumer is None:
            stored = self._rows.get(_CONSUMERS + self._number + _number(number))
            assert stored is not None, "a consumer group has lost a consumer"
            self._rows.budget.hold(len(stored))
            pending, seen_ms = _consumer.unpack_from(stored)
            consumer = Consumer(number, stored[_consumer.size :], seen_ms, pending)
            self._loaded[number] = consumer
        return consumer

    def all_consumers(self) -> list[Consumer]:
        """Return all consumers in the order of their names."""
        prefix = _NAMES + self._number
        numbers = [number for _, number in self._rows.items(prefix, end_of(prefix))]
        return [self.consumer_of(int.from_bytes(number, "big")) for number in numbers]

    def create_consumer(self, name: bytes, now_ms: int) -> Consumer:
        """Create a consumer. There is none of this name."""
        self._last_consumer += 1
        self.consumers += 1
        consumer = Consumer(self._last_consumer, name, now_ms)
        self._loaded[consumer.number] = consumer
        self._rows.put(_NAMES + self._number + name, _number(consumer.number), new=True)
        return consumer

    def delete_consumer(self, consumer: Consumer) -> None:
        """Delete a consumer and its pending entries."""
        for pending in list(self.pending_entries(consumer=consumer)):
            self._rows.delete(_PENDING + self._number + pending.id)
        number = _number(consumer.number)
        self._delete_all(_INDEX + self._number + number)
        self._rows.delete(_NAMES + self._number + consumer.name)
        self._rows.delete(_CONSUMERS + self._number + number)
        del self._loaded[consumer.number]
        self.pending -= consumer.pending
        self.consumers -= 1

    # Pending entries.

    def find(self, entry_id: bytes) -> Pending | None:
        """Return a pending entry, or None."""
        stored = self._rows.get(_PENDING + self._number + entry_id)
        return None if stored is None else Pending(entry_id, *_pending.unpack(stored))

    def assign(self, entry_id: bytes, consumer: Consumer, delivered_ms: int, deliveries: int) -> None:
        """Make an entry pending for a consumer, or change how it is pending."""
        before = self.find(entry_id)
        if before is None:
            self.pending += 1
            self._first_pending = min(self._first_pending, entry_id)
        if before is None or before.consumer != consumer.number:
            if before is not None:
                self._take_from(before)
            consumer.pending += 1
            self._rows.put(self._index_key(consumer.number, entry_id), b"", new=True)
        stored = _pending.pack(consumer.number, delivered_ms, deliveries)
        self._rows.put(_PENDING + self._number + entry_id, stored, new=before is None)

    def acknowledge(self, entry_id: bytes) -> bool:
        """Remove an entry from the pending entries list (PEL); tell whether it was there."""
        pending = self.find(entry_id)
        if pending is None:
            return False
        self._take_from(pending)
        self._rows.delete(_PENDING + self._number + entry_id)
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
            pending = (
                self.find(entry_id) if consumer is not None else Pending(entry_id, *_pending.unpack(stored))
            )
            assert pending is not None, "a consumer has an entry that is not pending"
            yield pending

    def _take_from(self, pending: Pending) -> None:
        """Take a pending entry from its consumer."""
        self.consumer_of(pending.consumer).pending -= 1
        self._rows.delete(self._index_key(pending.consumer, pending.id))

    def _index_key(self, consumer: int, entry_id: bytes) -> bytes:
        return b"".join((_INDEX, self._number, _number(consumer), entry_id))

    def _delete_all(self, prefix: bytes) -> None:
        self._rows.delete_range(prefix, end_of(prefix))


def create_group(rows: Rows, name: bytes, number: int, last_id: bytes, entries_read: int) -> Group:
    """Create a group.

    Args:
        rows: The rows of all groups of the stream.
        name: No other group has it.
        number: No other group of the stream ever had it.
        last_id: See `Group`.
        entries_read: See `Group`.
    """
    stored = _group.pack(number, last_id, entries_read, _HIGHEST_ID, 0, 0, 0, 0)
    rows.put(_GROUPS + name, stored, new=True)
    return Group(rows, name, stored)


def find_group(rows: Rows, name: bytes) -> Group | None:
    """Return the group of a name, or None."""
    stored = rows.get(_GROUPS + name)
    return None if stored is None else Group(rows, name, stored)


def all_groups(rows: Rows) -> list[Group]:
    """Return all groups in the order of their names."""
    found = list(rows.items(_GROUPS, end_of(_GROUPS)))
    return [Group(rows, key[len(_GROUPS) :], stored) for key, stored in found]
