"""Finds the documents of an index that match a query.

The index yields *candidates*: all matches, and perhaps more. For an intersection, these are the keys of the
operand that has the fewest. That is found by reading all operands in turns, so no statistics are kept. Then
the cells of each candidate decide. A query without candidates, such as a negation, looks at all documents.

Expired keys and fields stay in the index until they are removed. Such *overdue* keys are judged by what is
left of them.
"""

from collections.abc import Callable, Iterator
from heapq import merge, nsmallest
from itertools import chain, compress, islice
from math import inf
from typing import Any, Final, TypeAlias

from respraft.costs import (
    DISTANCE_CALL_ELEMENTS,
    DISTANCE_NUMBERS_PER_ELEMENT,
    SEARCHED_BYTES_PER_STEP,
    SEEK_STEPS,
    STEPS_PER_ELEMENT,
)
from respraft.engine.context import Context
from respraft.keyspace import indexes
from respraft.keyspace.hashes import Hash
from respraft.keyspace.record import HASH, index_key, index_name
from respraft.search import vectors
from respraft.search.entries import Cell, Entry
from respraft.search.query import EVERYTHING, And, Missing, Near, Node, Not, Or, Part, Range, Terms

BLOCK_NUMBERS: Final = 1 << 15
"""Distances are computed for so many numbers at once, which stay in the processor's cache."""

TURN_KEYS: Final = 16
"""Of each operand of an intersection."""

_Candidates: TypeAlias = Iterator[bytes | None]
"""Keys, which may repeat. None stands for work that has yielded no key."""


class Matcher:
    """For one command."""

    def __init__(self, ctx: Context, index: indexes.Index) -> None:
        self._ctx: Final = ctx
        self._index: Final = index
        self._spend: Final = ctx.budget.spend
        self.distances: Final[dict[bytes, dict[bytes, float]]] = {}
        """By their name in the query, and by key."""
        self._overdue: Final = self._find_overdue()
        self._revised: Final = {key: entry for key, entry in self._overdue.items() if entry is not None}
        self._cells: Final = {key: entry.cells for key, entry in self._revised.items()}

    def count_all(self) -> int:
        """Return the number of documents."""
        stale = sum([self._index.cells(key) is not None for key in self._overdue])
        return self._index.head().documents - stale + len(self._revised)

    def first_keys(self, count: int) -> list[bytes]:
        """Return the documents with the lowest keys."""
        self._spend(min(count, self._index.head().documents))
        current = (key for key in self._index.documents() if key not in self._overdue)
        return list(islice(merge(current, sorted(self._revised)), count))

    def matches(self, node: Node, among: list[bytes] | None = None) -> list[bytes]:
        """Return the keys that match, each once. `among`: no other keys are looked at."""
        if among is not None:
            self._spend(2 * len(among))
            among = [key for key in dict.fromkeys(among) if key in self._revised or self._is_current(key)]
            return self._filter(node, among)
        candidates = self._candidates(node)
        if candidates is None:
            self._spend(self._index.head().documents)
            candidates = self._index.documents()
        keys = [key for key in dict.fromkeys(candidates) if key is not None and key not in self._overdue]
        if _is_exact(node):
            return keys + self._filter(node, list(self._revised))
        return self._filter(node, keys + list(self._revised))

    def nearest(self, near: Near, keys: list[bytes] | None) -> list[bytes]:
        """Return the nearest of some keys, the nearest first. None: of all documents."""
        found = self._distances(near, keys)
        self._spend(len(found) * min(near.count, len(found)).bit_length() // 8)
        nearest = nsmallest(near.count, zip(found.values(), found, strict=True))
        self.distances[near.name] = {key: distance for distance, key in nearest}
        return [key for _, key in nearest]

    def cell(self, key: bytes, field: int) -> Cell:
        """Return a cell of a document."""
        cells = self._cells.get(key)
        if cells is None:
            self._spend(2)
            cells = self._cells[key] = self._index.cells(key) or []
        return cells[field]

    def _is_current(self, key: bytes) -> bool:
        return key not in self._overdue and self._index.cells(key) is not None

    def _find_overdue(self) -> dict[bytes, Entry | None]:
        ctx, data, schema = self._ctx, self._ctx.data, self._index.schema
        overdue: dict[bytes, Entry | None] = {}
        if not data.has_due(ctx.now_ms):
            return overdue
        for row in data.expiries.keys(data.first_entry, index_key(ctx.now_ms + 1, b"")):
            self._spend(2 + len(schema.prefixes) // 8)
            if (key := index_name(row)).startswith(tuple(schema.prefixes)):
                record, overdue[key] = ctx.find(key), None
                if record is not None and record.type == HASH == self._index.type:
                    overdue[key] = self._index.entry_of(key, ctx.open(Hash, key))
        return overdue

    # Candidates.

    def _candidates(self, node: Node) -> _Candidates | None:
        """Return what reads nothing until it is asked. None: each document is a candidate."""
        self._spend(2)
        if isinstance(node, Terms):
            self._spend(len(node.terms) // 2)
            return self._one_by_one(self._index.with_term(node.field, term) for term in sorted(node.terms))
        if isinstance(node, Part) and _is_prefix(node):
            return self._one_by_one(iter([self._index.with_term(node.field, node.part[1:], is_prefix=True)]))
        if isinstance(node, Range):
            return self._one_by_one(iter([self._index.with_number(node.field, node.low, node.high)]))
        if not isinstance(node, (And, Or)):
            return None
        operands = [each for each in map(self._candidates, node.operands) if each is not None]
        if isinstance(node, Or):
            return chain.from_iterable(operands) if len(operands) == len(node.operands) else None
        return _fewest(operands) if operands else None

    def _one_by_one(self, ranges: Iterator[Iterator[bytes]]) -> _Candidates:
        for keys in ranges:
            self._spend(SEEK_STEPS // 2)
            for key in keys:
                self._spend(1)
                yield key
            yield None

    # Cells.

    def _filter(self, node: Node, keys: list[bytes]) -> list[bytes]:
        if not keys:
            return keys
        self._spend(1 + len(keys) // 2)
        if isinstance(node, And):
            for operand in sorted(node.operands, key=lambda each: isinstance(each, Near)):
                keys = self._filter(operand, keys)
            return keys
        if isinstance(node, Or):
            return list({key: None for operand in node.operands for key in self._filter(operand, keys)})
        if isinstance(node, Not):
            excluded = set(self._filter(node.operand, keys))
            return [key for key in keys if key not in excluded]
        if isinstance(node, Near):
            found = {key: each for key, each in self._distances(node, keys).items() if each <= node.radius}
            self.distances.setdefault(node.name, {}).update(found)
            return list(found)
        cells = {key: cell[0] for key in keys if (cell := self.cell(key, node.field)) is not None}
        if isinstance(node, Missing):
            return [key for key in keys if key not in cells]
        self._spend(sum(map(len, cells.values())) // _bytes_per_element(node))
        return list(compress(cells, map(_test_of(node), cells.values())))

    def _distances(self, near: Near, keys: list[bytes] | None) -> dict[bytes, float]:
        """Return the distance of each key that has a vector. With several, the nearest counts."""
        field = self._index.schema.fields[near.field]
        each = 3 + field.dimensions // DISTANCE_NUMBERS_PER_ELEMENT
        self._spend(each * (self._index.head().documents if keys is None else len(keys)))
        rows = (row for row in self._index.vectors(near.field, keys) if row[0] not in self._overdue)
        revised = [
            (key, entry.vectors[near.field])
            for key in (self._revised if keys is None else keys)
            if (entry := self._revised.get(key)) is not None and near.field in entry.vectors
        ]
        found: dict[bytes, float] = {}
        left = chain(rows, revised)
        while block := list(islice(left, 1 + BLOCK_NUMBERS // field.dimensions)):
            joined = b"".join([vector for _, vector in block])
            owners = [key for key, vector in block for _ in range(len(vector) // len(near.vector))]
            self._spend(DISTANCE_CALL_ELEMENTS + each * (len(owners) - len(block) + 1))
            distances = vectors.distances(joined, near.vector, field.number_type, field.metric)
            for key, distance in zip(owners, distances, strict=True):
                found[key] = min(distance, found.get(key, inf))
        return found


def _fewest(operands: list[_Candidates]) -> _Candidates:
    """Yield the keys of the operand that ends first."""
    taken: list[list[bytes | None]] = [[] for _ in operands]
    while True:
        for operand, keys in zip(operands, taken, strict=True):
            turn = list(islice(operand, TURN_KEYS))
            keys.extend(turn)
            if len(turn) < TURN_KEYS:
                yield from keys
                return
            yield from [None] * TURN_KEYS


def _is_prefix(node: Part) -> bool:
    return node.part.rfind(0) == 0


def _is_exact(node: Node) -> bool:
    """Tell whether all candidates match."""
    if isinstance(node, Terms):
        return max(map(len, node.terms)) < indexes.TERM_BYTES_MAX
    if isinstance(node, Part):
        return _is_prefix(node) and len(node.part) <= indexes.TERM_BYTES_MAX
    if isinstance(node, Or):
        return all(map(_is_exact, node.operands)) and EVERYTHING not in node.operands
    return isinstance(node, Range) or node == EVERYTHING


def _test_of(node: Terms | Part | Range) -> Callable[[Any], bool]:
    if isinstance(node, Range):
        return lambda numbers: any(node.low <= number <= node.high for number in numbers)
    if isinstance(node, Terms) and len(node.terms) > 1:
        return lambda terms: not node.terms.isdisjoint(terms.split(b"\0")[1:-1])
    part = node.part if isinstance(node, Part) else b"\0%b\0" % min(node.terms)
    return lambda terms: terms.find(part) >= 0


def _bytes_per_element(node: Terms | Part | Range) -> int:
    """Return how much of a cell `_test_of` looks at in the time of one element."""
    is_searched = isinstance(node, Part) or (isinstance(node, Terms) and len(node.terms) == 1)
    return STEPS_PER_ELEMENT * (SEARCHED_BYTES_PER_STEP if is_searched else 4)
