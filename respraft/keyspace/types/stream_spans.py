"""Spans: how many entries lie in long runs of a stream's nodes, so that XTRIM drops them unread.

Spans have their rows beside those of the consumer groups (`stream_groups.py`).

    s | high    nodes (4) | live entries (8) | low        for the stored nodes with low <= key < high

A span counts only while it lies behind the stream's first node, so trimming need not change it. Nodes that
lie in no span are read to be counted.
"""

import struct
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, NamedTuple
from zlib import crc32

from respraft.costs import NODE_BYTES_PER_WORK
from respraft.keyspace.rows.ordered_map import Rows, end_of
from respraft.keyspace.types import stream_nodes as nodes

SPAN_NODES_MIN: Final = 64
"""The fewest nodes of a span. On average it has twice as many."""

SPAN_BYTES_MAX: Final = 2 << 20
"""XADD reads about so many bytes at most to make a span."""

_SPANS: Final = b"s"
_END: Final = end_of(_SPANS)
_counts: Final = struct.Struct(">IQ")


class Span(NamedTuple):
    """Consecutive stored nodes."""

    low: bytes
    high: bytes
    nodes: int
    live: int


def ends_span(node: bytes) -> bool:
    """Tell whether a span may end with a node. Its id decides, because trimming changes every count."""
    return crc32(nodes.first_id(node)) % SPAN_NODES_MIN == 0 and len(node) * SPAN_NODES_MIN < SPAN_BYTES_MAX


class Spans:
    __slots__ = ("_front", "_nodes", "_rows")

    def __init__(self, rows: Rows, node_rows: Rows, front: bytes) -> None:
        """Open the spans in `rows`. `front` is the key of the first row in `node_rows`."""
        self._rows = rows
        self._nodes = node_rows
        self._front = front

    def extend(self) -> None:
        """Make a span of the last nodes that lie in none, if they are enough."""
        last = next(self._rows.keys(_SPANS + self._front, _END, reverse=True, held=False), _SPANS)
        low, high = max(last[len(_SPANS) :], self._front + b"\0"), b""
        count = live = size = 0
        for key, node in self._nodes.items(low, reverse=True, held=False):
            high = high or key + b"\0"
            count, live, size = count + 1, live + nodes.live_entries(node), size + len(node)
            if size > SPAN_BYTES_MAX:
                low = key
                break
        if count >= SPAN_NODES_MIN:
            self.drop_to(self._front)
            self._rows.put(_SPANS + high, _counts.pack(count, live) + low, new=True)

    def discount(self, key: bytes, entries: int = 1, *, keeps_node: bool) -> None:
        """Note that the node with this key has lost entries, or its row."""
        for span in list(islice(self._behind(key), 1)):
            if not self._front < span.low <= key:
                return
            if keeps_node:
                self._rows.put(_SPANS + span.high, _counts.pack(span.nodes, span.live - entries) + span.low)
            else:
                self._rows.delete(_SPANS + span.high)

    def first_nodes(self, high: bytes, live_max: int, spend: Callable[[int], None]) -> Span:
        """Return the most nodes from the first one on that lie before a key, and have fewer live entries."""
        found = Span(self._front, self._front, 0, 0)
        for span in self._behind(self._front):
            spend(2)
            if span.low <= self._front:
                continue
            found = self._read_on(found, min(span.low, high), live_max, spend)
            if found.high != span.low or span.high > high or found.live + span.live >= live_max:
                break
            found = Span(found.low, span.high, found.nodes + span.nodes, found.live + span.live)
        return self._read_on(found, high, live_max, spend)

    def drop_to(self, key: bytes) -> None:
        """Delete the spans that end before a key."""
        self._rows.delete_range(_SPANS, _SPANS + key)

    def clear(self) -> None:
        """Delete all spans."""
        self._rows.delete_range(_SPANS, _END)

    def _behind(self, key: bytes) -> Iterator[Span]:
        """Yield the spans that end behind a key."""
        for span_key, value in self._rows.items(_SPANS + key, _END, held=False):
            count, live = _counts.unpack_from(value)
            yield Span(value[_counts.size :], span_key[len(_SPANS) :], count, live)

    def _read_on(self, found: Span, high: bytes, live_max: int, spend: Callable[[int], None]) -> Span:
        """Add the next nodes before a key, while there are fewer live entries than `live_max`."""
        if found.high >= high:
            return found
        count, live = found.nodes, found.live
        for key, node in self._nodes.items(found.high, high, held=False):
            spend(1 + len(node) // NODE_BYTES_PER_WORK)
            more = nodes.live_entries(node)
            if live + more >= live_max:
                return Span(found.low, key, count, live)
            count, live = count + 1, live + more
        return Span(found.low, high, count, live)
