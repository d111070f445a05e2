"""What an index keeps of a document: its *entry*, with a cell for each field.

The entry alone decides whether a document matches a query, and where it is sorted. It also says which rows
the document has in the index, so they can be deleted when the document is gone.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from hashlib import blake2b, sha256
from operator import add, itemgetter
from types import GenericAlias
from typing import Any, Final, NamedTuple, TypeAlias

from msgspec import Raw, msgpack

from respraft.costs import (
    DIGESTED_BYTES_PER_ELEMENT,
    STEM_ELEMENTS,
    TEXT_BYTES_PER_ELEMENT,
    VECTOR_NUMBERS_PER_ELEMENT,
)
from respraft.json.path import Path
from respraft.json.select import values_at
from respraft.json.text import Spend, compact, is_number
from respraft.resp.errors import ReplyError
from respraft.search import stems, vectors
from respraft.search.arguments import as_number, shown
from respraft.search.arithmetic import is_point
from respraft.search.schema import (
    CASE_SENSITIVE,
    GEO,
    INDEX_EMPTY,
    NO_INDEX,
    NUMERIC,
    TAG,
    TEXT,
    VECTOR,
    Field,
    Schema,
)
from respraft.search.words import as_term, folded, joined_words, split

WORK_MAX: Final = 500_000
"""Elements for the fields of one document: about 8 MB of text. This holds in a worker, too."""

POSTINGS_MAX: Final = 50_000
"""The different terms and numbers of a document, without stems. They expire in one step."""

INLINE_BYTES_MAX: Final = 256
"""A ranked index has longer terms of a field in a row of their own."""

SORTED_BYTES_MAX: Final = 1024
"""SORTBY compares only so much of a text."""

BETWEEN_TEXTS: Final = b"\xff"
"""A term between the strings of an array, so that no phrase spans them."""

Cell: TypeAlias = tuple[Any, Any] | None
"""What a field has, and what it is sorted by. None: the field is missing.

TAG, TEXT   the terms in order, with a NUL before, between and after them. So a word, a prefix, a suffix and a
            phrase are each a part of it. In a ranked index, the fields of a `Summary`
NUMERIC     a list of doubles
GEO         the latitudes; and the longitudes
VECTOR      a digest
"""

Decode: TypeAlias = Callable[[bytes], Sequence[Cell]]


class Summary(NamedTuple):
    """The cell of a TAG or TEXT field in a ranked index."""

    digest: bytes
    """Of the field's values. While it stays, they are not divided again."""
    length: int
    """The weighted number of words, without stop words."""
    different: int
    size: int
    """Of the terms."""
    terms: bytes | None
    """None: they are too long for the cell."""


class Entry(NamedTuple):
    cells: list[Cell]
    vectors: dict[int, bytes]
    """By the position of their field. A JSON field may have several, which are joined."""
    terms: dict[int, bytes]
    counts: dict[int, dict[bytes, int]]
    """In a ranked index, for each TAG and TEXT that has changed: its terms, and what `with_stems` returns."""


class _Work:
    """Charges the work on one document, and refuses it above `WORK_MAX`."""

    def __init__(self, spend: Spend) -> None:
        self.uncapped: Final = spend
        self._left = WORK_MAX

    def __call__(self, elements: int) -> None:
        self.count(elements)
        self.uncapped(elements)

    def count(self, elements: int) -> None:
        """Note work that may have been done by an earlier write."""
        self._left -= elements
        if self._left < 0:
            raise ReplyError("ERR", "its fields are too large")


def entry_of_hash(
    schema: Schema, get: Callable[[bytes], bytes | None], spend: Spend, before: Sequence[Cell] = ()
) -> Entry:
    """Return the entry of a hash that had the cells `before`. Raises ReplyError if it cannot be indexed."""
    values = (get(field.source) for field in schema.fields)  # Each is charged before the next one is read.
    return _entry(schema, ([] if value is None else [value] for value in values), _Work(spend), before)


def entry_of_json(
    schema: Schema, paths: list[Path], root: Any, charge: Spend, before: Sequence[Cell] = ()
) -> Entry:
    """Do the same for a JSON document, given the paths of the fields."""
    spend = _Work(charge)
    found = []
    for field, path in zip(schema.fields, paths, strict=True):
        values = values_at(path, root, spend)
        spend(sum([len(value) for value in values if type(value) is list]) // VECTOR_NUMBERS_PER_ELEMENT)
        if field.kind != VECTOR:
            spend(sum(len(value) if type(value) is list else 1 for value in values))
            flat = (each for value in values for each in (value if type(value) is list else [value]))
            found.append([value for value in flat if value is not None])
            continue
        if values and is_number(values[0]):  # The path ends with [*].
            values = [values]
        elif len(values) == 1 and type(values[0]) is list and values[0] and type(values[0][0]) is list:
            values = values[0]
        spend(len(values))
        found.append([value for value in values if value is not None])
    return _entry(schema, found, spend, before)


@lru_cache(maxsize=64)
def decoder_of(fields: int, orders: tuple[int, ...] = (), whole: tuple[int, ...] = ()) -> Decode:
    """Return what decodes the `whole` cells at some positions, and at others what they are sorted by.

    All else stays raw, which takes half the time.
    """
    kinds: dict[int, Any] = dict.fromkeys(orders, tuple[Raw, Any] | None) | dict.fromkeys(whole, Cell)
    return msgpack.Decoder(GenericAlias(tuple, tuple([kinds.get(at, Raw) for at in range(fields)]))).decode


def terms_of(joined: bytes) -> Iterator[list[bytes]]:
    """Yield the terms in the cell of a TAG or TEXT field, in pieces."""
    return split(joined[1:-1], b"\0") if len(joined) > 1 else iter(())


def counted(joined: bytes, spend: Spend) -> dict[bytes, int]:
    """Return how often each term occurs. Raises ReplyError if there are too many."""
    spend(1 + len(joined) // (2 * TEXT_BYTES_PER_ELEMENT))
    counts: Counter[bytes] = Counter()
    for piece in terms_of(joined):
        counts.update(piece)
        if len(counts) > POSTINGS_MAX:
            raise too_many_terms()
    return counts


def with_stems(schema: Schema, field: Field, counts: dict[bytes, int], spend: Spend) -> dict[bytes, int]:
    """Add the marked stems of the words that differ from theirs."""
    if field.stems and NO_INDEX not in field.flags:
        stops = schema.stops()
        words = [word for word in counts if len(word) >= stems.INDEXED_BYTES_MIN and word not in stops]
        spend(STEM_ELEMENTS * len(words) + len(stops) // 32)
        for word in words:
            if (stem := stems.stem_of(word)) != word:
                counts[stems.MARK + stem] = counts.get(stems.MARK + stem, 0) + counts[word]
    return counts


def length_of(schema: Schema, cells: Sequence[Cell]) -> int:
    """Return the length of a document in a ranked index."""
    pairs = zip(schema.fields, cells, strict=False)
    return sum([Summary(*cell[0]).length for field, cell in pairs if cell is not None and field.kind == TEXT])


def lengths_of(schema: Schema, documents: Sequence[Sequence[Cell]]) -> list[int]:
    """Do the same for many documents."""
    lengths, place = [0] * len(documents), Summary._fields.index("length")
    for position, field in enumerate(schema.fields):
        if field.kind == TEXT:
            more = [0 if cell is None else cell[0][place] for cell in map(itemgetter(position), documents)]
            lengths = list(map(add, lengths, more, strict=False))
    return lengths


def too_many_terms() -> ReplyError:
    """Return why a document beyond `POSTINGS_MAX` is not indexed."""
    return ReplyError("ERR", "it has too many different terms")


def point_in(text: bytes) -> tuple[float, float] | None:
    """Return the longitude and the latitude in a text such as `10.75,59.91`."""
    numbers = [as_number(each) for each in text[:200].replace(b",", b" ").split()]
    if len(text) > 200 or len(numbers) != 2 or numbers[0] is None or numbers[1] is None:
        return None
    return (numbers[0], numbers[1]) if is_point(numbers[0], numbers[1]) else None


def _entry(schema: Schema, found: Iterable[list[Any]], spend: _Work, before: Sequence[Cell]) -> Entry:
    entry = Entry([], {}, {}, {})
    for position, (field, values) in enumerate(zip(schema.fields, found, strict=True)):
        spend(3 if values else 1)
        cell: Cell = None
        if values and field.kind == VECTOR:
            joined = entry.vectors[position] = b"".join([_vector(field, value, spend) for value in values])
            cell = blake2b(joined, digest_size=16).digest(), None
        elif values and field.kind == NUMERIC:
            numbers = [_number(field, value) for value in values]
            cell = numbers, numbers[0]
        elif values and field.kind == GEO:
            points = [_point(field, value, spend) for value in values]
            cell = [latitude for _, latitude in points], [longitude for longitude, _ in points]
        elif values and schema.is_ranked:
            cell = _summary(schema, entry, values, spend, before[position] if before else None)
        elif values:
            for value in values:
                _check_text(field, value, spend)
            cell = _text_cell(field, values, spend)
        entry.cells.append(cell)
    return entry


def _summary(schema: Schema, entry: Entry, values: list[Any], spend: _Work, before: Cell) -> Cell:
    """Return the cell of the next field. If it has changed, give its terms to the entry."""
    position = len(entry.cells)
    field, digest, size = schema.fields[position], sha256(), 0
    for value in values:
        _check_text(field, value, spend.count)
        text = _text(value)
        spend.uncapped(len(text) // DIGESTED_BYTES_PER_ELEMENT)
        digest.update(b"%d:" % len(text))
        digest.update(text)
        size += len(text)
    if before is not None and Summary(*before[0]).digest == digest.digest()[:16]:
        return before
    spend.uncapped(4 + size // TEXT_BYTES_PER_ELEMENT)
    joined, order = _text_cell(field, values, spend)
    counts = {} if NO_INDEX in field.flags else counted(joined, spend.uncapped)
    length = 0
    if field.kind == TEXT:
        spend.uncapped(len(schema.stop_words or ()) // 16)
        skipped = sum([counts.get(word, 0) for word in schema.stops() | {BETWEEN_TEXTS}])
        length = field.weight * (sum(counts.values()) - skipped)
    inline = joined if len(joined) <= INLINE_BYTES_MAX else None
    summary = Summary(digest.digest()[:16], length, len(counts), len(joined), inline)
    entry.terms[position], entry.counts[position] = joined, with_stems(schema, field, counts, spend.uncapped)
    return list(summary), order


def _point(field: Field, value: Any, spend: Spend) -> tuple[float, float]:
    spend(3)
    point = point_in(_text(value)) if isinstance(value, (bytes, str)) else None
    if point is None:
        raise _needs(field, "a longitude and a latitude, such as 10.75,59.91")
    return point


def _text_cell(field: Field, values: list[Any], spend: Spend) -> tuple[bytes, bytes]:
    keeps_case, has_empty = CASE_SENSITIVE in field.flags, INDEX_EMPTY in field.flags
    joined = bytearray(b"\0")
    for text in map(_text, values):
        if field.kind == TAG:
            spend(text.count(field.separator) // 2 if field.separator else 0)
            for tags in split(text, field.separator) if field.separator else [[text]]:
                for tag in map(bytes.strip, tags) if field.separator else tags:
                    if tag or has_empty:
                        joined += as_term(tag, keeps_case=keeps_case) + b"\0"
        else:
            spend(text.count(b"\\") // 4)
            if len(joined) > 1:
                joined += BETWEEN_TEXTS + b"\0"
            if (words := joined_words(text)) or (has_empty and not text):
                joined += words + b"\0"
    order = _text(values[0])[:SORTED_BYTES_MAX]
    if field.sorts_folded:
        order = folded(order)
    return bytes(joined), order


def _check_text(field: Field, value: Any, spend: Spend) -> None:
    if type(value) is bool and field.kind == TAG:
        return
    if not isinstance(value, (bytes, str)):
        raise _needs(field, "a string")
    spend(len(value) // TEXT_BYTES_PER_ELEMENT)


def _text(value: bytes | str | bool) -> bytes:
    if isinstance(value, bytes):
        return value
    return value.encode() if isinstance(value, str) else compact(value)


def _number(field: Field, value: Any) -> float:
    number = as_number(value) if type(value) is bytes else float(value) if is_number(value) else None
    if number is None:
        raise _needs(field, "a number")
    return number


def _vector(field: Field, value: Any, spend: Spend) -> bytes:
    spend(2 + field.dimensions // VECTOR_NUMBERS_PER_ELEMENT)
    if type(value) is list and len(value) == field.dimensions:
        value = vectors.packed(value, field.number_type)
    if type(value) is not bytes or len(value) != vectors.size_of(field.number_type, field.dimensions):
        raise _needs(field, f"{field.dimensions} numbers of the type {field.number_type.decode()}")
    return value


def _needs(field: Field, what: str) -> ReplyError:
    return ReplyError("ERR", f"the field {shown(field.name)} needs {what}")
