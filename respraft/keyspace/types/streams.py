"""Streams: entries in the order of their ids.

Entries are stored in nodes of up to 100 (`stream_nodes.py`). The record of the key has the last node, which
XADD changes. Each other node has a row, and its key is the node's first id. So a small stream is whole in its
record, and XADD costs the same for a large one.

    record    head | the last node, unless it is full and large

Consumer groups have their rows in the same collection, among its `o` rows (`stream_groups.py`). So have
the spans of a long stream (`stream_spans.py`), and its idempotent producers (`stream_producers.py`).
"""

import struct
from collections.abc import Callable, Iterator
from typing import ClassVar, Final

from respraft.byte_strings import BYTE
from respraft.costs import NODE_BYTES_PER_WORK, NODE_WORK
from respraft.keyspace.database import Database
from respraft.keyspace.rows.ordered_map import RANGE_ROWS_MIN, ROW_OVERHEAD_BYTES, Rows
from respraft.keyspace.rows.record import STREAM
from respraft.keyspace.types import stream_nodes as nodes
from respraft.keyspace.types.collection import Value
from respraft.keyspace.types.stream_groups import (
    NUMBER_MAX,
    Group,
    all_groups,
    create_group,
    find_group,
    free_group_number,
)
from respraft.keyspace.types.stream_producers import Producers, find_producers
from respraft.keyspace.types.stream_spans import SPAN_NODES_MIN, Spans, ends_span

LOWEST_ID: Final = bytes(16)
"""The id 0-0. No entry has it."""

HIGHEST_ID: Final = b"\xff" * 16

SINGLE_NODES_MAX: Final = 2
"""After so many nodes, trimming looks for all further ones at once."""

RECORD_BYTES_MAX: Final = 8 << 10
"""A full node with more bytes leaves the record, because each command on the key reads the record. With the
default settings, only a node with a long entry has this many bytes."""

UNKNOWN_COUNT: Final = -1
"""A number of entries that the stream cannot tell."""

_ADDED_MAX: Final = (1 << 64) - 1

_head: Final = struct.Struct(">QQ16s16s16s16sII")
_pack_head: Final = _head.pack
_unpack_head: Final = _head.unpack_from
_HEAD_BYTES: Final = _head.size


def signed_count(count: int) -> int:
    """Return a count as Redis has it in a signed 64-bit integer. After XSETID, it can wrap around."""
    return count if count.bit_length() < 64 else (count + (1 << 63)) % (1 << 64) - (1 << 63)


class Stream(Value):
    TYPE: ClassVar[int] = STREAM

    __slots__ = (
        "_front",
        "_last_group",
        "_node",
        "_stored_nodes",
        "added",
        "first_id",
        "last_id",
        "length",
        "max_deleted_id",
    )

    def __init__(self, database: Database, collection: int, value: bytes) -> None:
        super().__init__(database, collection, value)
        self.length = 0
        self.added = 0
        """How many entries were ever added, in 64 bits without a sign. XSETID can change it."""
        self.last_id = LOWEST_ID
        """The highest id that was ever added. XSETID can raise it."""
        self.first_id = LOWEST_ID
        """The id of the first entry; LOWEST_ID if the stream is empty."""
        self.max_deleted_id = LOWEST_ID
        """The highest id that XDEL has deleted."""
        self._front = LOWEST_ID  # Key of the first row: a search that begins here meets no deleted rows.
        self._stored_nodes = 0
        self._last_group = 0
        self._node = b""
        if value:
            (
                self.length,
                self.added,
                self.last_id,
                self.first_id,
                self.max_deleted_id,
                self._front,
                self._stored_nodes,
                self._last_group,
            ) = _unpack_head(value)
            self._node = value[_HEAD_BYTES:]

    @property
    def value(self) -> bytes:
        """Return what the record must have."""
        head = _pack_head(
            self.length,
            self.added,
            self.last_id,
            self.first_id,
            self.max_deleted_id,
            self._front,
            self._stored_nodes,
            self._last_group,
        )
        return head + self._node

    @property
    def extent(self) -> tuple[int, int]:
        """Return the number of entries. Their bytes are not known."""
        return self.length, 0

    @property
    def empty(self) -> bool:
        """Return False: a stream without entries stays, because it has a last id and perhaps groups."""
        return False

    @property
    def nodes(self) -> int:
        """Return the number of nodes, which XINFO reports."""
        return self._stored_nodes + (self._node != b"")

    def memory_of_rows(self, samples: int, spend: Callable[[int], None]) -> int:
        """Estimate the memory of all rows from so many of each kind. 0: from all.

        `spend` gets the size of each node that is read, and 0 for each group.
        """
        size = count = 0
        for node in self._sampled_nodes(samples):
            spend(len(node))
            size, count = size + ROW_OVERHEAD_BYTES + nodes.ID_BYTES + len(node), count + 1
        size = size * self._stored_nodes // max(count, 1)
        for group in self.groups():
            spend(0)
            size += group.memory(samples)
        producers = self.producers()
        return size if producers is None else size + producers.memory(samples)

    # Entries.

    def append(self, entry_id: bytes, fields: list[bytes], *, spans: bool = False) -> None:
        """Add an entry.

        Args:
            entry_id: Higher than `last_id`.
            fields: The first name, its value, the second name, and so on.
            spans: Whether to make spans.
        """
        assert entry_id > self.last_id, "ids only rise"
        if self._node and nodes.is_full(self._node, self._database.settings, fields):
            self._store_node(spans=spans)
        if self._node:
            self._node = nodes.append(self._node, entry_id, fields)
        else:
            self._node = nodes.create(entry_id, fields)
        if not self._fits(self._node):
            self._store_node(spans=spans)
        self.length += 1
        self.added = 0 if self.added == _ADDED_MAX else self.added + 1
        self.last_id = entry_id
        if self.length == 1:
            self.first_id = entry_id

    def entries(
        self, low: bytes = LOWEST_ID, high: bytes = HIGHEST_ID, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, list[bytes]]]:
        """Yield id and fields of the entries with low <= id <= high. The stream must not change meanwhile.

        The caller charges those that it keeps.
        """
        for node in self._nodes_backwards(low, high) if reverse else self._nodes_between(low, high):
            yield from nodes.entries(node, low, high, reverse=reverse)

    def runs(self) -> Iterator[tuple[bytes, list[bytes], list[tuple[bytes, list[bytes]]]]]:
        """Yield for each node: id and names of its first entry, which may be deleted, and its entries."""
        for node in self._nodes_between(LOWEST_ID, HIGHEST_ID):
            self._database.budget.hold(len(node))
            found = nodes.entries(node, LOWEST_ID, HIGHEST_ID, reverse=False)
            yield nodes.first_id(node), nodes.names_of(node), list(found)

    def append_run(self, entries: list[tuple[bytes, list[bytes]]], *, spans: bool = False) -> None:
        """Add entries in a node of their own, or in several ones if they are too many."""
        if self._node:
            self._store_node(spans=spans)
        for entry_id, fields in entries:
            self.append(entry_id, fields, spans=spans)

    def set_last_id(self, last_id: bytes) -> None:
        """Change the last id. No entry has a higher one."""
        if last_id < self.last_id and self.collection:
            self._spans().clear()  # New nodes may get the keys of trimmed ones.
        self.last_id = last_id

    def get(self, entry_id: bytes) -> list[bytes] | None:
        """Return the fields of an entry, or None."""
        for _, fields in self.entries(entry_id, entry_id):
            return fields
        return None

    def delete(self, ids: list[bytes], *, passes_empty: bool = False) -> int:
        """Delete entries; return how many were there. `passes_empty`: see `Compat.passes_empty_nodes`."""
        deleted = sum([self._delete(entry_id) for entry_id in ids])
        if deleted:
            self._find_first(passes_empty=passes_empty)
        return deleted

    def trim(
        self,
        spend: Callable[[int], None],
        *,
        length: int | None = None,
        first: bytes = LOWEST_ID,
        approximate: bool = False,
        most: int = 0,
        unread: bool = False,
        passes_empty: bool = False,
    ) -> int:
        """Remove the oldest entries; return how many.

        Args:
            spend: Called with the work of each step before it is done. It may raise.
            length: How many entries may stay; None: `first` decides.
            first: Entries before this id go.
            approximate: Remove whole nodes only.
            most: Stop before more entries than this are removed; 0: no limit.
            unread: Drop many nodes at once. That gives other charges.
            passes_empty: See `Compat.passes_empty_nodes`.
        """
        removed = steps = 0
        while self.nodes and (length is None or self.length > length):
            spend(1)
            node = self._first_node()
            live = nodes.live_entries(node)
            if most and removed + live > most:
                break
            if length is None:
                goes = nodes.last_id(node) < first
            else:
                goes = self.length - live >= length
            if goes:
                spend(NODE_WORK)
                self._remove_first_node()
            elif approximate:
                break
            else:
                node = (
                    nodes.drop_before(node, first)
                    if length is None
                    else nodes.drop_oldest(node, self.length - length)
                )
                live -= nodes.live_entries(node)
                self._replace_node(node)
            removed += live
            self.length -= live
            if not goes:
                break
            steps += 1
            if unread and steps == SINGLE_NODES_MAX and self._stored_nodes:
                surplus = self.length - (length or 0)
                high = self._row_with(first) if length is None else _behind(HIGHEST_ID)
                removed += self._drop_nodes(high, min(surplus, most - removed) if most else surplus, spend)
        if removed or not self.length:
            self._find_first(passes_empty=passes_empty)
        return removed

    def trim_chosen(
        self,
        spend: Callable[[int], None],
        chooses: Callable[[bytes], bool],
        *,
        length: int,
        high: bytes,
        most: int,
    ) -> int:
        """Remove those of the oldest entries for whose id `chooses` is true; return how many.

        As in Redis, this ends with the first node that `trim` would not remove whole.

        Args:
            spend: As in `trim`. So is `most`.
            chooses: Is asked once for each entry, and charges that.
            length: How many entries may stay.
            high: Entries behind this id stay.
        """
        removed, key = 0, b""
        while self.length > length:
            node = self._node_behind(key)
            if not node or nodes.first_id(node) > high:
                break
            spend(NODE_WORK + len(node) // NODE_BYTES_PER_WORK)
            key, live = nodes.first_id(node), nodes.live_entries(node)
            if most and removed + live > most:
                break
            is_last = self.length - live < length
            changed = nodes.delete_chosen(node, high, self.length - length, chooses)
            lost = live - nodes.live_entries(changed)
            if lost or not live:
                self._shrink(changed, lost)
            removed += lost
            if is_last:
                break
        if removed:
            self._find_first(passes_empty=True)
        return removed

    # Idempotent producers.

    def producers(self) -> Producers | None:
        """Return the idempotent producers; None if the stream has never had any, nor settings for them."""
        return find_producers(self._group_rows()) if self.collection else None

    def open_producers(self) -> Producers:
        """Return the idempotent producers, to change them. The stream may get its first rows."""
        return self.producers() or Producers(self._group_rows(), None)

    # Consumer groups.

    def create_group(
        self, name: bytes, last_id: bytes, entries_read: int, *, reuses: bool = False
    ) -> Group | None:
        """Create a consumer group; return None if there is one of this name."""
        if self.group(name) is not None:
            return None
        if reuses and self._last_group == NUMBER_MAX:  # `Compat.reuses_stream_numbers`.
            rows = self._group_rows()
            return create_group(rows, name, free_group_number(rows), last_id, entries_read)
        self._last_group += 1
        return create_group(self._group_rows(), name, self._last_group, last_id, entries_read)

    def group(self, name: bytes) -> Group | None:
        """Return a consumer group, or None."""
        return find_group(self._group_rows(), name) if self._last_group else None

    def groups(self) -> list[Group]:
        """Return all consumer groups in the order of their names."""
        return all_groups(self._group_rows()) if self._last_group else []

    # The lag of a group.

    def deliver(self, group: Group, entry_id: bytes, *, as_7_4: bool = False) -> None:
        """Note that a group gets an entry, perhaps again.

        Redis 7.0 goes on counting if entries were removed before the group has read them. 7.4 does not.
        """
        if entry_id <= group.last_id:
            return
        if as_7_4:
            is_next = group.last_id >= self.first_id and not self._has_deleted_from(group.last_id)
        else:
            is_next = not self._has_deleted_from(entry_id)
        if group.entries_read != UNKNOWN_COUNT and is_next:
            group.entries_read += 1
        elif self.added:
            group.entries_read = self.entries_up_to(entry_id, as_7_4=as_7_4)
        if as_7_4:
            group.entries_read = signed_count(group.entries_read)
        group.last_id = entry_id

    def lag(self, group: Group, *, as_7_4: bool = False) -> int | None:
        """Return how many entries a group has not read yet, or None if deleted entries hide that."""
        read = group.entries_read
        if not self.added:
            return 0
        if as_7_4 and (not self.length or max(group.last_id, self.max_deleted_id) < self.first_id):
            return self.length
        if read == UNKNOWN_COUNT or self._has_deleted_from(group.last_id):
            read = self.entries_up_to(group.last_id, as_7_4=as_7_4)
        if read == UNKNOWN_COUNT:
            return None
        return signed_count(self.added - read) if as_7_4 else self.added - read

    def _has_deleted_from(self, low: bytes) -> bool:
        """Tell whether XDEL may have left a gap after an id."""
        return self.length > 0 and LOWEST_ID != self.max_deleted_id >= max(low, self.first_id)

    def entries_up_to(self, entry_id: bytes, *, as_7_4: bool = False) -> int:
        """Return how many entries were ever added up to an id, or UNKNOWN_COUNT."""
        if not self.added:
            return 0
        if not self.length and entry_id <= self.last_id:
            return self.added
        if as_7_4 and LOWEST_ID < entry_id < self.max_deleted_id:
            return UNKNOWN_COUNT
        if entry_id == self.last_id:
            return self.added
        if entry_id < self.last_id and (
            self.max_deleted_id == LOWEST_ID or self.max_deleted_id < self.first_id
        ):
            if entry_id < self.first_id:
                return self.added - self.length
            if entry_id == self.first_id:
                return self.added - self.length + 1
        return UNKNOWN_COUNT

    # Nodes.

    def _rows(self) -> Rows:
        return self._database.rows(self._own_collection())

    def _group_rows(self) -> Rows:
        return self._database.orders(self._own_collection())

    def _spans(self) -> Spans:
        return Spans(self._group_rows(), self._rows(), self._front)

    def _own_collection(self) -> int:
        if not self.collection:
            self.collection = self._database.create()
        return self.collection

    def _nodes_between(self, low: bytes, high: bytes) -> Iterator[bytes]:
        """Yield the nodes that may have entries with low <= id <= high."""
        last = self._node
        if self._stored_nodes and not (last and nodes.first_id(last) <= low):
            for _, node in self._rows().items(self._row_with(low), _behind(high), held=False):
                yield node
        if last and nodes.first_id(last) <= high:
            yield last

    def _nodes_backwards(self, low: bytes, high: bytes) -> Iterator[bytes]:
        """Yield the same nodes, the last one first."""
        last = self._node
        if last and nodes.first_id(last) <= high:
            yield last
            if nodes.first_id(last) <= low:
                return
        if self._stored_nodes:
            for key, node in self._rows().items(self._front, _behind(high), reverse=True, held=False):
                yield node
                if key <= low:
                    return

    def _sampled_nodes(self, count: int) -> Iterator[bytes]:
        """Yield up to so many stored nodes, or all for 0. Entries change over time, so the ids are spread."""
        if not self._stored_nodes:
            return
        rows, low = self._rows(), self._front
        if not 0 < count < self._stored_nodes:
            for _, node in rows.items(low, held=False):
                yield node
            return
        first, last = int.from_bytes(low, "big"), int.from_bytes(self._row_with(HIGHEST_ID), "big")
        for number in range(count):
            middle = first + (last - first) * (2 * number + 1) // (2 * count)
            row = next(rows.items(max(low, middle.to_bytes(nodes.ID_BYTES, "big")), held=False), None)
            if row is None:
                return
            low = _behind(row[0])
            yield row[1]

    def _node_behind(self, key: bytes) -> bytes:
        """Return the first node whose first id is higher than a key; b"" if there is none."""
        if self._stored_nodes:
            for _, node in self._rows().items(max(self._front, _behind(key)), held=False):
                return node
        return self._node if nodes.first_id(self._node) > key else b""

    def _row_with(self, entry_id: bytes) -> bytes:
        """Return the key of the row in which an entry with this id must be."""
        if entry_id <= self._front:
            return self._front
        return next(self._rows().keys(self._front, _behind(entry_id), reverse=True))

    def _fits(self, node: bytes) -> bool:
        """Tell whether the record has the last node: it may get more entries, or is small.

        A full node may get more entries when a setting changes.
        """
        return len(node) <= RECORD_BYTES_MAX or not nodes.is_full(node, self._database.settings, [])

    def _store_node(self, *, spans: bool) -> None:
        """Move the last node into a row."""
        key = nodes.first_id(self._node)
        self._rows().put(key, self._node, new=True)
        if not self._stored_nodes:
            self._front = key
        self._stored_nodes += 1
        if spans and self._stored_nodes > SPAN_NODES_MIN and ends_span(self._node):
            self._spans().extend()
        self._node = b""

    def _first_node(self) -> bytes:
        if not self._stored_nodes:
            return self._node
        node = self._rows().get(self._front)
        assert node is not None, "a stream has lost its first row"
        self._database.budget.touch_row(node)
        return node

    def _replace_node(self, node: bytes) -> None:
        key = nodes.first_id(node)
        if self._node and nodes.first_id(self._node) == key:
            self._node = node
        else:
            self._rows().put(key, node)

    def _remove_first_node(self) -> None:
        if self._stored_nodes:
            self._remove_row(self._front)
        else:
            self._node = b""

    def _drop_nodes(self, high: bytes, live_max: int, spend: Callable[[int], None]) -> int:
        """Remove the first stored nodes as `Spans.first_nodes` finds them; return their live entries."""
        spans, rows = self._spans(), self._rows()
        spend(NODE_WORK)
        dropped = spans.first_nodes(high, live_max, spend)
        if not dropped.nodes:
            return 0
        spend(2 * NODE_WORK + (0 if dropped.nodes >= RANGE_ROWS_MIN else 2 * dropped.nodes))
        if dropped.nodes >= RANGE_ROWS_MIN:
            rows.drop_range(dropped.low, dropped.high)
        else:
            rows.delete_range(dropped.low, dropped.high)
        spans.drop_to(dropped.high)
        self._stored_nodes -= dropped.nodes
        self._front = next(rows.keys(dropped.high)) if self._stored_nodes else LOWEST_ID
        self.length -= dropped.live
        return dropped.live

    def _discount(self, key: bytes, entries: int = 1, *, keeps_node: bool) -> None:
        """Tell the spans that a node loses entries, or its row."""
        is_stored = not self._node or key < nodes.first_id(self._node)
        if self._stored_nodes > SPAN_NODES_MIN and key != self._front and is_stored:
            self._spans().discount(key, entries, keeps_node=keeps_node)

    def _remove_row(self, key: bytes) -> None:
        self._discount(key, keeps_node=False)
        rows = self._rows()
        rows.delete(key)
        rows.jump_over(key)
        self._stored_nodes -= 1
        if not self._stored_nodes:
            self._front = LOWEST_ID
        elif key == self._front:
            self._front = next(rows.keys(_behind(key)))

    def _delete(self, entry_id: bytes) -> bool:
        node = next(self._nodes_between(entry_id, entry_id), b"")
        changed = nodes.delete(node, entry_id) if node else None
        if changed is None:
            return False
        self._shrink(changed, 1)
        self.max_deleted_id = max(self.max_deleted_id, entry_id)
        return True

    def _shrink(self, node: bytes, lost: int) -> None:
        """Store a node that has lost entries, or remove it if it has none left."""
        if nodes.live_entries(node):
            self._discount(nodes.first_id(node), lost, keeps_node=True)
            self._replace_node(node)
        elif self._node and nodes.first_id(self._node) == nodes.first_id(node):
            self._node = b""
        else:
            self._remove_row(nodes.first_id(node))
        if not self._node:
            self._reopen_last_row()
        self.length -= lost

    def _reopen_last_row(self) -> None:
        """Move the last stored node back into the record if it belongs there."""
        if self._stored_nodes:
            key, node = next(self._rows().items(self._front, reverse=True, held=False))
            if self._fits(node):
                self._remove_row(key)
                self._node = node

    def _find_first(self, *, passes_empty: bool) -> None:
        """Set `first_id` after entries were removed. The new first entry is not before the old one."""
        if not self.length:
            self.first_id = LOWEST_ID
            return
        node = self._first_node()
        while passes_empty and node and not nodes.live_entries(node):  # MINID can leave such a node.
            node = self._node_behind(nodes.first_id(node))
        self.first_id = nodes.first_live_id(node, self.first_id)


def _behind(key: bytes) -> bytes:
    """Return the first key after a key."""
    return key + b"\0"


def next_id(entry_id: bytes) -> bytes | None:
    """Return the next id; None after the highest one."""
    for at in range(len(entry_id) - 1, -1, -1):
        if entry_id[at] < 0xFF:
            return b"%b%b%b" % (entry_id[:at], BYTE[entry_id[at] + 1], LOWEST_ID[at + 1 :])
    return None
