"""Finds the documents of an index that match a query.

The index yields *candidates*: all matches, and perhaps more. For an intersection, these are the keys of the
operand that has the fewest. That is found by reading all operands in turns, so no statistics are kept. Then
the cells of each candidate decide. A query without candidates, such as a negation, looks at all documents.

Expired keys and fields stay in the index until they are removed. Such *overdue* keys are judged by what is
left of them. So are stale documents (`keyspace/indexes.py`).

A client's own read excludes most vectors with a cached matrix (`search/matrix.py`). It first brings that up
to date, a slice in each turn. Nothing in a log entry or a transaction uses the cache: their charges must not
depend on it, and their changes may be undone. Nor does a read without long commands: the cache would decide
whether it is refused.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from heapq import merge, nsmallest
from itertools import chain, compress, filterfalse, islice
from math import inf, pi
from operator import itemgetter
from typing import Any, Final, TypeAlias

from respraft.costs import (
    CACHED_NUMBERS_PER_ELEMENT,
    DISTANCE_CALL_ELEMENTS,
    DISTANCE_NUMBERS_PER_ELEMENT,
    SEARCHED_BYTES_PER_STEP,
    SEEK_STEPS,
    STEPS_PER_ELEMENT,
)
from respraft.engine.budget import FIRST_TRY_READ_WORK_MAX
from respraft.engine.catalog.definition import Args
from respraft.engine.context import Context
from respraft.engine.long.sliced_reads import may_pause, pause
from respraft.keyspace import indexes
from respraft.keyspace.rows.record import HASH, index_key, index_name
from respraft.keyspace.types.hashes import Hash
from respraft.search import stems, vectors
from respraft.search.arithmetic import EARTH_RADIUS_M, distance_m
from respraft.search.entries import Cell, Decode, Entry, Summary, decoder_of, length_of, lengths_of, terms_of
from respraft.search.fuzzy import Automaton
from respraft.search.matrix import Matrix
from respraft.search.nodes import (
    EVERYTHING,
    And,
    Circle,
    Fuzzy,
    Missing,
    Near,
    Node,
    Not,
    Or,
    Range,
    Terms,
    WordPart,
)
from respraft.search.schema import TEXT
from respraft.search.values import BYTES_PER_ELEMENT
from respraft.search.words import is_within
from respraft.search.work import Work

BLOCK_NUMBERS: Final = 1 << 15
"""Distances are computed for so many numbers at once, which stay in the processor's cache."""

CACHED_MIN: Final = 200
"""Fewer vectors are compared without the cache."""

SLICE_NUMBERS: Final = 1 << 18
SLICE_VECTORS: Final = 600
"""What a turn adds to the cache: about 3 ms. Another client waits for several turns."""

POINT_ELEMENTS: Final = 6
CELLS_ELEMENTS: Final = 2
GLEANED_BYTES_PER_ELEMENT: Final = 64

TURN_KEYS: Final = 16
"""Of each operand of an intersection."""

DEFERRED_TURNS: Final = 8
"""The first fuzzy word of a query waits so long, and the others twice as long."""

LOOKED_UP_TERMS_MAX: Final = 8
"""More terms are sought in the documents. Only a fuzzy word has so many, and it has no stems."""

GLEANED_BYTES_MAX: Final = 128 << 10
"""If the candidates have no more text than this, the words of a pattern or a fuzzy word are sought there.
With fewer than three edits it is less, because a walk is cheap then."""

_Candidates: TypeAlias = Iterator[bytes | None]
"""Keys, which may repeat. None stands for work that has yielded no key."""

Block: TypeAlias = tuple[list[bytes], Sequence[Sequence[Cell]]]
"""Keys, and the cells of each."""


class Matcher:
    """For one command."""

    def __init__(self, ctx: Context, index: indexes.Index, args: Args, work: Work) -> None:
        self.scores = False
        """Whether scores follow. They read all rows of a term anyway."""
        self._args: Final = args
        self._frequencies: Final[dict[tuple[int, bytes], dict[bytes, int]]] = {}
        self._expanded: Final[dict[Fuzzy | WordPart, list[bytes]]] = {}
        self._first_fuzzy = b""
        self._sample: list[bytes] = []
        self._following = 0  # The most work that is expected for the candidates.
        self._sought: Final[set[Node]] = set()  # In the terms of documents.
        self._ctx: Final = ctx
        self.in_bulk: Final = ctx.compat.searches_in_bulk
        self._index: Final = index
        self._work: Final = work
        self._documents: Final = index.head().documents if self.in_bulk else 0
        self.distances: Final[dict[bytes, dict[bytes, float]]] = {}
        """By their name in the query, and by key."""
        self._overdue: Final = self._find_overdue()
        self._revised: Final = {key: entry for key, entry in self._overdue.items() if entry is not None}
        self._cells: Final[dict[bytes, Sequence[Cell]]] = {
            key: entry.cells for key, entry in self._revised.items()
        }

    def count_all(self) -> int:
        """Return the number of documents."""
        stale = sum(map(self._index.has, self._overdue))
        return self._index.head().documents - stale + len(self._revised)

    def first_keys(self, count: int) -> list[bytes]:
        """Return the documents with the lowest keys."""
        self._work.spend(min(count, self._index.head().documents))
        current = (key for key in self._index.documents() if key not in self._overdue)
        return list(islice(merge(current, sorted(self._revised)), count))

    def matches(self, node: Node, among: list[bytes] | None = None, each: int = 0) -> list[bytes]:
        """Return the keys that match, each once.

        `among`: no other keys are looked at. `each`: the least work that follows for a match.
        """
        if among is not None:
            self._work.spend(2 * len(among))
            among = [key for key in dict.fromkeys(among) if key in self._revised or self._is_current(key)]
            return self._filter(node, among)
        if isinstance(node, Near) and (near := self._not_excluded(node, None, None)) is not None:
            return self._filter(node, near)
        is_exact = _is_exact(node, with_fuzzy=self.in_bulk)
        candidates = self._candidates(node, at_once=is_exact and self.scores and self.in_bulk)
        least, most = (each, each) if is_exact else (CELLS_ELEMENTS, CELLS_ELEMENTS + each)
        if candidates is None:
            self._work.spend(self._index.head().documents)
            self._work.expect(least * self._documents)
            candidates = self._index.documents()
        listed = self._listed(candidates, least, most)
        keys = [key for key in listed if key is not None and key not in self._overdue]
        self._following = most * len(keys)
        if self.in_bulk:  # For `_blocks`.
            keys.sort()
        if is_exact:
            self._work.weigh_keys(keys)
            return keys + self._filter(node, list(self._revised))
        return self._filter(node, keys + list(self._revised))

    def nearest(self, near: Near, keys: list[bytes] | None) -> list[bytes]:
        """Return the nearest of some keys, the nearest first. None: of all documents."""
        few = self._not_excluded(near, keys, near.count)
        found = self._distances(near, keys if few is None else few)
        self._work.weigh_keys(found)
        self._work.spend(len(found) * min(near.count, len(found)).bit_length() // 8)
        nearest = nsmallest(near.count, zip(found.values(), found, strict=True))
        self.distances[near.name] = {key: distance for distance, key in nearest}
        return [key for _, key in nearest]

    def cell(self, key: bytes, field: int) -> Cell:
        """Return a cell of a document."""
        return self._cells_of(key)[field]

    def orders(self, keys: list[bytes] | None, positions: Collection[int]) -> Iterator[Block]:
        """Yield blocks of documents, of whose cells only the sort values at some positions may be used.

        None: all documents, in the order of their keys. The caller charges the memory of what it keeps.
        """
        decode = self._decoder(orders=tuple(sorted(set(positions))))
        return self._all_blocks(decode) if keys is None else self._blocks(keys, decode)

    def order(self, keys: list[bytes], position: int) -> dict[bytes, Any]:
        """Return the sort value of each document that has a field."""
        if not self.in_bulk or not self._is_dense(keys):
            return {key: cell[1] for key in keys if (cell := self.cell(key, position)) is not None}
        found: dict[bytes, Any] = {}
        for block, cells in self.orders(keys, [position]):
            pairs = zip(block, map(itemgetter(position), cells), strict=True)
            values = {key: cell[1] for key, cell in pairs if cell is not None}
            self._work.hold(sum([len(value) for value in values.values() if isinstance(value, bytes)]))
            found |= values
        return found

    def _decoder(self, orders: tuple[int, ...] = (), whole: tuple[int, ...] = ()) -> Decode:
        fields = len(self._index.schema.fields)
        self._work.spend(fields + 4 * len(orders + whole))
        return decoder_of(fields, orders, whole)

    def _is_dense(self, keys: list[bytes]) -> bool:
        return self._index.schema.is_ranked and len(keys) * indexes.SCANNED_PER_WANTED >= self._documents

    def _blocks(self, keys: list[bytes], decode: Decode | None) -> Iterator[Block]:
        """Many sorted keys take one pass over the index. None: the caller keeps the whole cells."""
        index, budget = self._index, self._ctx.budget
        for start in self._work.paced(range(0, len(keys), indexes.BLOCK_ROWS)):
            block = keys[start : start + indexes.BLOCK_ROWS]
            is_new = self._is_dense(keys) and not all(map(self._cells.__contains__, block))
            if is_new and isinstance(index, indexes.RankedIndex) and block == sorted(block):
                self._work.spend(CELLS_ELEMENTS * len(block))
                held, cells = budget.held, index.cells_of(block, decode)
                budget.set_held(budget.held if decode is None else held)
                yield block, list(map(self._cells.get, block, cells, strict=False))
            else:
                yield block, list(map(self._cells_of, block))

    def _all_blocks(self, decode: Decode) -> Iterator[Block]:
        index, budget, first = self._index, self._ctx.budget, b""
        self._work.expect((1 + CELLS_ELEMENTS) * self._documents)
        if self._overdue or not isinstance(index, indexes.RankedIndex):
            yield from self._blocks(sorted(self.matches(EVERYTHING)), decode)
            return
        for _ in self._work.paced(range(0, self._documents, indexes.BLOCK_ROWS)):
            held, (block, cells) = budget.held, index.cells_from(first, decode)
            budget.set_held(held)
            self._work.weigh_keys(block)
            self._work.spend(CELLS_ELEMENTS * len(block))
            yield block, cells
            first = block[-1] + b"\0"

    def _load(self, keys: list[bytes]) -> None:
        """Prepare for a call of `cell` with each of some keys."""
        if self.in_bulk and len(keys) > TURN_KEYS:
            for block, cells in self._blocks(keys, None):
                self._cells.update(zip(block, cells, strict=True))

    def matching(self, node: Node, keys: list[bytes]) -> list[bytes]:
        """Return those of some documents that match."""
        return self._filter(node, keys)

    def lengths(self, keys: list[bytes]) -> list[int]:
        """Return the lengths of some documents of a ranked index."""
        if not self.in_bulk:
            return list(map(self._length, keys))
        schema = self._index.schema
        self._work.spend(len(keys) * (1 + len(schema.fields) // 4))
        decode = self._decoder(
            whole=tuple([at for at, field in enumerate(schema.fields) if field.kind == TEXT])
        )
        return list(chain.from_iterable(lengths_of(schema, cells) for _, cells in self._blocks(keys, decode)))

    def _length(self, key: bytes) -> int:
        self._work.spend(1 + len(self._index.schema.fields) // 4)
        return length_of(self._index.schema, self._cells_of(key))

    def total_length(self) -> int:
        """Return the sum of the lengths of all documents."""
        index = self._index
        assert isinstance(index, indexes.RankedIndex), "only it has lengths"
        overdue = sum([length_of(index.schema, index.cells(key) or ()) for key in self._overdue])
        return index.total_length() - overdue + sum(map(self._length, self._revised))

    def frequencies(self, field: int, term: bytes) -> dict[bytes, int]:
        """Return how often each document of a ranked index has a term in a field."""
        if (field, term) not in self._frequencies:
            rows, first = 0, set[bytes]()
            for keys in self._read_term(field, term):
                rows, first = rows + len(keys), first or set(keys)
                if self._work.are_many(rows):
                    self._work.expect(self._estimate(first) - rows + self._following)
        return self._frequencies[field, term]

    def _estimate(self, first: Collection[bytes | None]) -> int:
        """Estimate the length of a series of keys by how many of the first documents its beginning has."""
        self._sample = self._sample or list(islice(self._index.documents(), indexes.BLOCK_ROWS))
        return self._documents * sum(map(first.__contains__, self._sample)) // max(1, len(self._sample))

    def _read_term(self, field: int, term: bytes) -> Iterator[Collection[bytes]]:
        """Find the `frequencies` of a term. Yield the keys of each block of its rows meanwhile."""
        assert isinstance(self._index, indexes.RankedIndex), "only it has frequencies"
        self._work.spend(SEEK_STEPS // 2 + len(self._revised))
        found: dict[bytes, int] = {}
        if self.in_bulk:
            for block in self._index.frequency_blocks(field, term):
                self._work.spend(len(block))
                found |= block
                yield block
        else:
            for key, count in self._index.frequencies(field, term):
                self._work.spend(1)
                found[key] = count
        for key in found.keys() & self._overdue.keys():
            del found[key]
        for key, entry in self._revised.items():
            if count := entry.counts.get(field, {}).get(term, 0):
                found[key] = count
        self._work.weigh_keys(found)
        self._frequencies[field, term] = found

    def expanded(self, node: Fuzzy | WordPart) -> list[bytes]:
        """Return the terms of the index that a fuzzy word or a pattern stands for."""
        if node not in self._expanded:
            prefix = node.part[1:] if isinstance(node, WordPart) and _is_prefix(node) else b""
            revised = [
                term
                for key in self._revised
                for piece in terms_of(self._terms(key, node.field) or b"")
                for term in piece
            ]
            self._work.spend_on_length(sum(map(len, revised)) // BYTES_PER_ELEMENT)
            is_text = self._index.schema.fields[node.field].kind == TEXT
            fitting: set[bytes] = set()
            self._work.spend(len(self._index.schema.stop_words or ()) // 16)
            stored: Iterable[bytes] = ()
            if self.in_bulk:
                fitting.update(self._walk(node, prefix[: indexes.TERM_BYTES_MAX], is_text=is_text))
            else:
                stored = self._index.vocabulary(node.field, prefix)
            for term in chain(stored, revised):
                self._work.spend(SEEK_STEPS // 2)
                if not (is_text and term.startswith(stems.MARK)) and self._fits(node, term):
                    fitting.add(term)
            self._expanded[node] = sorted(fitting - self._index.schema.stops() if is_text else fitting)
        return self._expanded[node]

    def expanded_in(self, node: Fuzzy | WordPart, keys: list[bytes]) -> list[bytes]:
        """Return `expanded`, perhaps without the terms that none of some documents has."""
        if node in self._expanded or not (self.in_bulk and node in self._sought):
            return self.expanded(node)
        terms: set[bytes] = set()
        left = GLEANED_BYTES_MAX // (1 if isinstance(node, WordPart) else 4 ** (3 - node.edits))
        for key in keys:
            joined = self._terms(key, node.field) or b""
            if (left := left - len(joined)) < 0:
                return self.expanded(node)
            self._work.spend(1 + len(joined) // GLEANED_BYTES_PER_ELEMENT)
            terms.update(*terms_of(joined))
        if max(map(len, terms), default=0) >= indexes.TERM_BYTES_MAX:  # The rows have only its beginning.
            return self.expanded(node)
        self._work.spend(len(terms) // 4 + len(self._index.schema.stop_words or ()) // 16)
        if self._index.schema.fields[node.field].kind == TEXT:
            terms -= self._index.schema.stops()
        if isinstance(node, WordPart):
            return [term for term in sorted(terms) if self._fits(node, term)]
        judge = Automaton(node.word, node.edits, self._work.spend).judge
        return [term for term in sorted(terms) if judge(term)[0]]

    def _walk(self, node: Fuzzy | WordPart, prefix: bytes, *, is_text: bool) -> Iterator[bytes]:
        """Yield the stored terms that fit, without stems."""

        def by_pattern(term: bytes) -> tuple[bool, bytes]:
            self._work.spend(1)
            return self._fits(node, term), term + b"\1"

        judge: Callable[[bytes], tuple[bool, bytes]] = by_pattern
        if isinstance(node, Fuzzy):
            judge = Automaton(node.word, node.edits, self._work.spend).judge
        for initial in [prefix] if prefix else self._work.paced(self._index.initials(node.field)):
            if is_text and initial.startswith(stems.MARK):
                continue
            self._work.spend(SEEK_STEPS // 2)
            cursor, low = self._index.cursor(node.field, initial), initial
            while (term := cursor.first_from(low)) is not None:
                fits, low = judge(term)
                if fits:
                    yield term

    def _fits(self, node: Fuzzy | WordPart, term: bytes) -> bool:
        if isinstance(node, WordPart):
            self._work.spend_on_finding(node.part, len(term))
            return (b"\0%b\0" % term).find(node.part) >= 0
        word, other = (each.decode("utf-8", "surrogateescape") for each in (node.word, term))
        if abs(len(word) - len(other)) <= node.edits:
            self._work.spend(len(word) * len(other) // 8)
        return is_within(word, other, node.edits)

    def _cells_of(self, key: bytes) -> Sequence[Cell]:
        cells = self._cells.get(key)
        if cells is None:
            self._work.spend(CELLS_ELEMENTS)
            cells = self._cells[key] = self._index.cells(key) or []
        return cells

    def _terms(self, key: bytes, field: int) -> bytes | None:
        """Return the terms of a TAG or TEXT field."""
        cell = self.cell(key, field)
        if cell is None or not isinstance(self._index, indexes.RankedIndex):
            return None if cell is None else bytes(cell[0])
        if key in self._revised:
            return self._revised[key].terms[field]
        return self._index.terms(key, field, Summary(*cell[0]))

    def _is_current(self, key: bytes) -> bool:
        return key not in self._overdue and self._index.cells(key) is not None

    def _find_overdue(self) -> dict[bytes, Entry | None]:
        ctx, data, schema = self._ctx, self._ctx.data, self._index.schema
        overdue: dict[bytes, Entry | None] = {}
        for key in self._index.stale():
            self._work.spend(2)
            overdue[key] = self._entry_of(key)
        if not data.has_due(ctx.now_ms):
            return overdue
        for row in data.expiries.keys(data.first_entry, index_key(ctx.now_ms + 1, b"")):
            self._work.spend(2 + len(schema.prefixes) // 8)
            if (key := index_name(row)).startswith(tuple(schema.prefixes)):
                overdue[key] = self._entry_of(key)
        return overdue

    def _entry_of(self, key: bytes) -> Entry | None:
        record = self._ctx.find(key)
        if record is None or record.type != self._index.type:
            return None
        if record.type == HASH:
            return self._index.entry_of(key, self._ctx.open(Hash, key))
        return self._index.entry_of(key, None) if self._ctx.compat.bounds_upkeep else None

    # Candidates.

    def _candidates(self, node: Node, *, at_once: bool = False) -> _Candidates | None:
        """Return what reads nothing until it is asked. None: each document is a candidate.

        `at_once`: it reads the `frequencies` of terms, which scores need later.
        """
        self._work.spend(2)
        if isinstance(node, Terms):
            self._work.spend(len(node.terms) // 2)
            if at_once:
                return chain.from_iterable(
                    keys for term in sorted(node.terms) for keys in self._read_term(node.field, term)
                )
            return self._one_by_one(self._index.with_term(node.field, term) for term in sorted(node.terms))
        if isinstance(node, WordPart) and _is_prefix(node):
            return self._one_by_one(iter([self._index.with_term(node.field, node.part[1:], is_prefix=True)]))
        if isinstance(node, Range):
            return self._one_by_one(iter([self._index.with_number(node.field, node.low, node.high)]))
        if isinstance(node, Fuzzy) and self.in_bulk:
            self._first_fuzzy = self._first_fuzzy or node.word
            return chain.from_iterable(self._deferred(node, at_once=at_once))
        if isinstance(node, Fuzzy):
            return self._candidates(Terms(node.field, frozenset(self.expanded(node))))
        if isinstance(node, Circle):  # The rows are ordered by latitude.
            degrees = node.radius_m / EARTH_RADIUS_M * 180 / pi + 1e-6
            return self._candidates(Range(node.field, node.centre[1] - degrees, node.centre[1] + degrees))
        if not isinstance(node, (And, Or)):
            return None
        of_each = [self._candidates(operand, at_once=at_once) for operand in node.operands]
        operands = [each for each in of_each if each is not None]
        if isinstance(node, Or):
            return chain.from_iterable(operands) if len(operands) == len(node.operands) else None
        return _fewest(operands) if operands else None

    def _deferred(self, node: Fuzzy, *, at_once: bool) -> Iterator[Iterable[bytes | None]]:
        """Let the other operands of an intersection go first. If one ends, the vocabulary is not needed."""
        turns = DEFERRED_TURNS * (1 if node.word == self._first_fuzzy else 2)
        self._work.spend(2 * turns)
        yield [None] * (turns * TURN_KEYS)
        yield self._candidates(Terms(node.field, frozenset(self.expanded(node))), at_once=at_once) or ()

    def _listed(self, candidates: _Candidates, least: int, most: int) -> dict[bytes | None, None]:
        """Return each candidate once. Between `least` and `most` elements of work follow for each."""
        listed: dict[bytes | None, None] = {}
        since, taken = self._work.used, 0
        while block := dict.fromkeys(islice(candidates, indexes.BLOCK_ROWS)):
            listed |= block
            taken += indexes.BLOCK_ROWS
            rows = min(taken, self._work.used - since)  # One has repeated keys, and the other walks.
            self._work.expect(least * len(listed))
            if self._work.are_many(rows):  # With work for each, these alone come close to the limit.
                count = self._documents if most else self._estimate(listed)
                self._work.expect((1 + most) * count - len(listed))
        return listed

    def _one_by_one(self, ranges: Iterator[Iterator[bytes]]) -> _Candidates:
        for keys in ranges:
            self._work.spend(SEEK_STEPS // 2)
            for key in keys:
                self._work.spend(1)
                yield key
            yield None

    # Cells.

    def _filter(self, node: Node, keys: list[bytes]) -> list[bytes]:
        if not keys:
            return keys
        self._work.weigh_keys(keys)
        self._work.spend(1 + len(keys) // 2)
        if isinstance(node, And):
            for operand in sorted(node.operands, key=lambda each: isinstance(each, Near)):
                keys = self._filter(operand, keys)
            return keys
        if isinstance(node, Or):
            return list({key: None for operand in node.operands for key in self._filter(operand, keys)})
        if isinstance(node, Not):
            scores = self.scores
            self.scores &= not self.in_bulk  # What is negated has no score.
            excluded = set(self._filter(node.operand, keys))
            self.scores = scores
            return [key for key in keys if key not in excluded]
        if isinstance(node, Near):
            few = self._not_excluded(node, keys, None)
            distances = self._distances(node, keys if few is None else few)
            found = {key: each for key, each in distances.items() if each <= node.radius}
            self.distances.setdefault(node.name, {}).update(found)
            return list(found)
        if isinstance(node, Fuzzy):
            self._sought.add(node)
            terms = frozenset(self.expanded_in(node, keys))
            return self._filter(Terms(node.field, terms), keys) if terms else []
        if isinstance(node, Circle):
            self._load(keys)
            return [
                key for key in self._work.paced(keys) if self._is_inside(node, self.cell(key, node.field))
            ]
        assert isinstance(node, (Terms, WordPart, Range, Missing)), "the node is `plain`"
        if isinstance(node, (Terms, WordPart)) and isinstance(self._index, indexes.RankedIndex):
            return self._with_terms(self._index, node, keys)
        self._load(keys)
        cells = {key: cell[0] for key in keys if (cell := self.cell(key, node.field)) is not None}
        if isinstance(node, Missing):
            return [key for key in keys if key not in cells]
        self._work.spend(sum(map(len, cells.values())) // _bytes_per_element(node))
        if isinstance(node, WordPart):
            for terms in cells.values():
                self._work.spend_on_finding(node.part, len(terms))
        return list(compress(cells, map(_test_of(node), cells.values())))

    def _with_terms(
        self, index: indexes.RankedIndex, node: Terms | WordPart, keys: list[bytes]
    ) -> list[bytes]:
        """Words and stems are looked up in their rows. All else is sought in the terms of the field."""
        field = node.field
        if isinstance(node, Terms) and self._looks_up(node):
            reads_all = self.scores and not (self.in_bulk and len(keys) <= TURN_KEYS)
            self._work.spend(len(keys) * len(node.terms) // (4 if reads_all else 1))
            having: set[bytes] = set()
            for term in sorted(node.terms):
                if reads_all or (self.in_bulk and self._is_read(field, term, keys)):
                    having |= self.frequencies(field, term).keys() & keys
                else:
                    having.update(
                        [key for key in keys if key not in having and self._has_word(index, field, term, key)]
                    )
            return [key for key in keys if key in having]
        self._load(keys)
        self._sought.add(node)
        test, bytes_per_element, found = _test_of(node), _bytes_per_element(node), []
        for key in self._work.paced(keys):
            if (terms := self._terms(key, field)) is not None:
                self._work.spend(1 + len(terms) // bytes_per_element)
                if isinstance(node, WordPart):
                    self._work.spend_on_finding(node.part, len(terms))
                if test(terms):
                    found.append(key)
        return found

    def _looks_up(self, node: Terms) -> bool:
        are_many = self.in_bulk and len(node.terms) > LOOKED_UP_TERMS_MAX
        return self._index.schema.fields[node.field].kind == TEXT and _is_exact(node) and not are_many

    def _is_read(self, field: int, term: bytes, keys: list[bytes]) -> bool:
        """Tell whether the `frequencies` of a term are known. Read them if that beats lookups of keys."""
        blocks = len(keys) * 2 // indexes.BLOCK_ROWS
        if (field, term) not in self._frequencies and blocks > 1:
            rows = self._read_term(field, term)
            first = next(rows, ())
            saved = sum(map(max(first, default=b"").__ge__, keys))
            deque(islice(rows, blocks - 1 if 2 * saved >= len(first) else 1), maxlen=0)
        return (field, term) in self._frequencies

    def _has_word(self, index: indexes.RankedIndex, field: int, term: bytes, key: bytes) -> bool:
        self._work.spend(1)
        entry = self._revised.get(key)
        return index.has_term(field, term, key) if entry is None else term in entry.counts.get(field, ())

    def _is_inside(self, circle: Circle, cell: Cell) -> bool:
        points = [] if cell is None else list(zip(cell[1], cell[0], strict=True))
        self._work.spend(POINT_ELEMENTS * len(points))
        return any(distance_m(circle.centre, point) <= circle.radius_m for point in points)

    # Vectors.

    def _not_excluded(self, near: Near, keys: list[bytes] | None, count: int | None) -> list[bytes] | None:
        """Return those of some keys, or of all, that the cache cannot exclude. None: it is not used."""
        if not (may_pause(self._ctx) and self._ctx.budget.is_first_try):
            return None
        if (self._index.head().documents if keys is None else len(keys)) < CACHED_MIN:
            return None
        matrix = self._matrix(near.field)
        if matrix is None:
            return None
        self._work.spend(
            len(matrix)
            * (64 + self._index.schema.fields[near.field].dimensions)
            // CACHED_NUMBERS_PER_ELEMENT
        )
        revised = list(self._revised) if keys is None else [key for key in keys if key in self._revised]
        found = matrix.survivors(near.vector, count, near.radius, keys, self._overdue)
        return [key for key in found if key not in self._overdue] + revised

    def _matrix(self, position: int) -> Matrix | None:
        """Return the matrix of a field if it is up to date after this turn's slice, or raise Unfinished."""
        index, field = self._index, self._index.schema.fields[position]
        documents = index.head().documents
        is_quick = documents * (64 + field.dimensions) < CACHED_NUMBERS_PER_ELEMENT * FIRST_TRY_READ_WORK_MAX
        if not is_quick or vectors.chosen() is not vectors.with_numpy:
            return None
        matrix = self._ctx.data.matrices.get(index.definition.collection, position, field, documents)
        if matrix is None:
            return None
        most = min(SLICE_VECTORS, 1 + SLICE_NUMBERS // field.dimensions)
        if matrix.filled_to is not None:
            rows = list(islice(index.vectors(position, None, matrix.filled_to), most))
            matrix.put(rows)
            matrix.filled_to = rows[-1][0] + b"\0" if len(rows) == most else None
        if matrix.filled_to is None and (changed := list(islice(matrix.changed, most))):
            present = dict(index.vectors(position, changed))
            matrix.put([(key, present.get(key)) for key in changed])
        if matrix.filled_to is None and not matrix.changed and not matrix.is_full:
            return matrix
        pause(self._args, 2 * documents // most + 4)  # It returns if writes keep the cache behind.
        return None

    def _distances(self, near: Near, keys: list[bytes] | None) -> dict[bytes, float]:
        """Return the distance of each key that has a vector. With several, the nearest counts."""
        field = self._index.schema.fields[near.field]
        each = 3 + field.dimensions // DISTANCE_NUMBERS_PER_ELEMENT
        self._work.spend(each * (self._index.head().documents if keys is None else len(keys)))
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
            self._work.spend(DISTANCE_CALL_ELEMENTS + each * (len(owners) - len(block) + 1))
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


def _is_prefix(node: WordPart) -> bool:
    return node.part.rfind(0) == 0


def _is_exact(node: Node, *, with_fuzzy: bool = False) -> bool:
    """Tell whether all candidates match. Those of a fuzzy word do, but feature level 5 checks them."""
    if isinstance(node, Fuzzy):
        return with_fuzzy
    if isinstance(node, Terms):
        return max(map(len, node.terms)) < indexes.TERM_BYTES_MAX
    if isinstance(node, WordPart):
        return _is_prefix(node) and len(node.part) <= indexes.TERM_BYTES_MAX and not node.skipped
    if isinstance(node, Or):
        return all(_is_exact(each, with_fuzzy=with_fuzzy) and each != EVERYTHING for each in node.operands)
    return isinstance(node, Range) or node == EVERYTHING


def _test_of(node: Terms | WordPart | Range) -> Callable[[Any], bool]:
    if isinstance(node, Range):
        return lambda numbers: any(node.low <= number <= node.high for number in numbers)
    if isinstance(node, Terms) and len(node.terms) > 1:
        return lambda terms: not all(map(node.terms.isdisjoint, terms_of(terms)))
    if isinstance(node, WordPart) and node.skipped:
        return lambda terms: _without(node.skipped, terms).find(node.part) >= 0
    part = node.part if isinstance(node, WordPart) else b"\0%b\0" % min(node.terms)
    return lambda terms: terms.find(part) >= 0


def _without(skipped: frozenset[bytes], terms: bytes) -> bytes:
    pieces = [b"\0".join(filterfalse(skipped.__contains__, piece)) for piece in terms_of(terms)]
    return b"\0".join([b"", *filter(None, pieces), b""])


def _bytes_per_element(node: Terms | WordPart | Range) -> int:
    """Return how much of a cell `_test_of` looks at in the time of one element."""
    is_searched = (
        not node.skipped if isinstance(node, WordPart) else isinstance(node, Terms) and len(node.terms) == 1
    )
    return STEPS_PER_ELEMENT * (SEARCHED_BYTES_PER_STEP if is_searched else 4)
