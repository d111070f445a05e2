"""Reads an RDB file of Redis 2.8 to 7.2, from its beginning to its end: `file_writer.py` shows the format.

A value is returned whole, as RESTORE takes it. A large collection is returned in parts, so that the memory
does not grow with it.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain, islice, repeat
from typing import Final, NamedTuple, Protocol, TypeAlias

from respraft.rdb.dump import crc64
from respraft.rdb.file_format import Code
from respraft.rdb.listpack import decode_listpack, pairs_of
from respraft.rdb.primitives import BadValue, Reader, encode_length, encode_string
from respraft.rdb.streams import (
    FORM,
    FORM_7_2,
    FORM_BEFORE_7,
    StreamNode,
    StreamValue,
    decode_nodes,
    decode_rest,
    encode_stream,
)
from respraft.rdb.values import Form, Kind, Value, decode_node, decode_score, decode_value, encode_set

VERSION_MAX: Final = 11
"""What Redis 7.2 writes."""

READ_BYTES: Final = 1 << 20

WHOLE_UNITS_MAX: Final = 1000
WHOLE_BYTES_MAX: Final = 256 << 10
WHOLE_NODES_MAX: Final = 100
"""A larger collection comes in parts. RESTORE has limits, and other clients would wait for it. The last limit
is for nodes of streams, which have up to 100 entries each."""

PART_ELEMENTS: Final = 1000
"""Elements of a part."""

SET_LISTPACK: Final = 20
"""A small set in Redis 7.2. RESTORE does not take this form."""

_MODULE_2: Final = 7

_UNITS: Final = {
    Form.LIST: Kind.LIST,
    Form.SET: Kind.SET,
    Form.SORTED_SET_TEXT: Kind.SORTED_SET,
    Form.HASH: Kind.HASH,
    Form.SORTED_SET: Kind.SORTED_SET,
    Form.HASH_ZIPMAP: Kind.HASH,
    Form.LIST_ZIPLIST: Kind.LIST,
    Form.SET_INTSET: Kind.SET,
    Form.SORTED_SET_ZIPLIST: Kind.SORTED_SET,
    Form.HASH_ZIPLIST: Kind.HASH,
    Form.LIST_QUICKLIST_ZIPLISTS: Kind.LIST,
    Form.HASH_LISTPACK: Kind.HASH,
    Form.SORTED_SET_LISTPACK: Kind.SORTED_SET,
    Form.LIST_QUICKLIST: Kind.LIST,
}
"""What the forms of collections are."""

_PACKED: Final = frozenset(
    {
        Form.HASH_ZIPMAP,
        Form.LIST_ZIPLIST,
        Form.SET_INTSET,
        Form.SORTED_SET_ZIPLIST,
        Form.HASH_ZIPLIST,
        Form.HASH_LISTPACK,
        Form.SORTED_SET_LISTPACK,
    }
)
"""Forms that are one string."""


class Library(NamedTuple):
    """A library of functions."""

    code: bytes


class Script(NamedTuple):
    """A script for EVALSHA. Redis 7 does not write them."""

    body: bytes


class Text(NamedTuple):
    """A string."""

    value: bytes


class Whole(NamedTuple):
    """A value as RESTORE takes it, without version and checksum."""

    value: bytes


class Parts(NamedTuple):
    """A large collection. The parts must be read before the next entry."""

    parts: Iterator[Value]


class StreamParts(NamedTuple):
    """A large stream: its nodes, and then everything else. They must be read before the next entry."""

    nodes: Iterator[StreamNode]
    rest: Callable[[], StreamValue]


class Unknown(NamedTuple):
    """A value that respraft does not support."""

    reason: str


class Entry(NamedTuple):
    """A key with its value."""

    database: int
    key: bytes
    expire_at: int
    """Unix ms; 0: none."""
    value: Text | Whole | Parts | StreamParts | Unknown


Item: TypeAlias = Library | Script | Entry


class Source(Protocol):
    """A file, or something like it."""

    def read(self, size: int, /) -> bytes:
        """Return up to `size` bytes; b"" at the end."""
        ...


class FileReader(Reader):
    """Reads from a file what `Reader` reads from bytes."""

    __slots__ = ("_begin", "_checked", "_crc", "_file", "_kept")

    def __init__(self, file: Source) -> None:
        super().__init__(b"", lambda _elements: None)
        self._file = file
        self._begin = 0  # Position in the file where `_data` begins.
        self._kept: int | None = None  # What `since` needs begins here.
        self._checked = 0  # The checksum has everything before this.
        self._crc = 0

    @property
    def position(self) -> int:
        """How many bytes were taken."""
        return self._begin + self._at

    @property
    def left(self) -> int:
        """Return more than any value has: only the end of the file shows where it is."""
        return 1 << 63

    def take(self, count: int) -> bytes:
        """Return the next bytes."""
        start = self._at
        if start + count > len(self._data):
            start = self._fill(count)
        self._at = start + count
        return self._data[start : self._at]

    def keep(self) -> None:
        """Remember this position for `since`."""
        self._kept = self._at

    def since(self) -> bytes:
        """Return what was taken since `keep`."""
        assert self._kept is not None, "`keep` comes first"
        data, self._kept = self._data[self._kept : self._at], None
        return data

    def checksum(self) -> int:
        """Return the checksum of everything that was taken."""
        self._crc = crc64(self._data[self._checked : self._at], self._crc)
        self._checked = self._at
        return self._crc

    def _fill(self, count: int) -> int:
        """Read until `count` more bytes are there. Return where they begin."""
        self.checksum()
        kept = self._at if self._kept is None else self._kept
        parts = [self._data[kept:]]
        missing = count - (len(self._data) - self._at)
        while missing > 0:
            part = self._file.read(max(missing, READ_BYTES))
            if not part:
                raise BadValue("it ends too early")
            parts.append(part)
            missing -= len(part)
        self._data = b"".join(parts)
        self._begin += kept
        self._at -= kept
        self._checked -= kept
        if self._kept is not None:
            self._kept = 0
        return self._at

    def skip_string(self) -> int:
        """Take a string without decoding it. Return its length."""
        first = self.byte()
        if first in (0xC0, 0xC1, 0xC2):
            return len(self.take(1 << (first - 0xC0)))
        if first == 0xC3:
            compressed, length = self.length(), self.length()
            self.take(compressed)
            return length
        return len(self.take(self._length(first)))


class RdbReader:
    """One RDB file."""

    def __init__(self, file: Source) -> None:
        """Read the beginning.

        Raises:
            BadValue: This is not an RDB file, or a newer Redis has written it.
        """
        self._reader = reader = FileReader(file)
        try:
            name, version = reader.take(5), reader.take(4)
        except BadValue:
            name = version = b""
        if name != b"REDIS" or not version.isdigit():
            raise BadValue("it is not an RDB file: these begin with REDIS and a version")
        self._version = int(version)
        if self._version > VERSION_MAX:
            raise BadValue(
                f"a newer Redis has written it: it has version {self._version}, and this respraft reads "
                f"versions up to {VERSION_MAX} (Redis 7.2)"
            )

    @property
    def position(self) -> int:
        """How many bytes of the file were read."""
        return self._reader.position

    def items(self) -> Iterator[Item]:
        """Yield everything in the file. Raises BadValue if it is damaged."""
        reader = self._reader
        database = expire_at = 0
        while (code := reader.byte()) != Code.END:
            match code:
                case Code.DATABASE:
                    database = reader.length()
                case Code.SIZES:
                    reader.length(), reader.length()
                case Code.EXPIRETIME_MS:
                    expire_at = int.from_bytes(reader.take(8), "little")
                case Code.EXPIRETIME_S:
                    expire_at = 1000 * int.from_bytes(reader.take(4), "little")
                case Code.FREQUENCY:
                    reader.byte()
                case Code.IDLE:
                    reader.length()
                case Code.SLOTS:
                    reader.length(), reader.length(), reader.length()
                case Code.FIELD:
                    name, value = reader.string(), reader.string()
                    if name == b"lua":
                        yield Script(value)
                case Code.LIBRARY:
                    yield Library(reader.string())
                case Code.MODULE:
                    self._skip_module()
                case _:
                    key = reader.string()
                    yield Entry(database, key, expire_at, self._value(code))
                    expire_at = 0
        self._check()

    def _check(self) -> None:
        found = self._reader.checksum()
        if self._version >= 5:
            expected = int.from_bytes(self._reader.take(8), "little")
            if expected not in (0, found):  # 0: Redis was told to write none.
                raise BadValue("its checksum is wrong, so it is damaged")

    def _value(self, form: int) -> Text | Whole | Parts | StreamParts | Unknown:
        reader = self._reader
        if form == Form.STRING:
            return Text(reader.string())
        if form in (FORM, FORM_BEFORE_7, FORM_7_2):
            return self._stream(form)
        if form == _MODULE_2:
            self._skip_module()
            return Unknown("value of a module")
        if form == SET_LISTPACK:
            members = decode_listpack(reader.string(), reader.spend)
            return Whole(encode_set(members, integers=False))
        if form not in _UNITS:
            raise BadValue(f"it has a value of the unknown form {form}")
        return self._collection(Form(form))

    def _collection(self, form: Form) -> Whole | Parts:
        """Return a collection. A *unit* is what its form repeats: an element, a pair or a packed node."""
        reader = self._reader
        packed = form in _PACKED
        units, size = 1 if packed else reader.length(), 0
        reader.keep()
        for done in range(units):
            if done >= WHOLE_UNITS_MAX or size > WHOLE_BYTES_MAX:
                before = Reader(reader.since(), reader.spend)
                return Parts(
                    _grouped(
                        form, chain(_elements(form, before, done), _elements(form, reader, units - done))
                    )
                )
            size += self._skip_unit(form)
        value = reader.since()
        if size > WHOLE_BYTES_MAX:
            return Parts(_grouped(form, _elements(form, Reader(value, reader.spend), units)))
        return Whole(bytes((form,)) + (b"" if packed else encode_length(units)) + value)

    def _skip_unit(self, form: Form) -> int:
        """Skip a unit, and return its size."""
        reader = self._reader
        if form == Form.LIST_QUICKLIST:
            reader.length()
        size = reader.skip_string()
        if form == Form.HASH:
            size += reader.skip_string()
        elif form in (Form.SORTED_SET, Form.SORTED_SET_TEXT):
            decode_score(reader, form)
        return size

    def _stream(self, form: int) -> Whole | StreamParts:
        nodes = decode_nodes(self._reader)
        first = list(islice(nodes, WHOLE_NODES_MAX))
        count = sum(len(node.entries) for node in first)
        if len(first) < WHOLE_NODES_MAX:
            stream = decode_rest(self._reader, form, count)
            first_id = first[0].entries[0][0] if first else stream.first_id
            return Whole(encode_stream(stream._replace(nodes=first, first_id=first_id)))

        def all_nodes() -> Iterator[StreamNode]:
            nonlocal count
            yield from first
            for node in nodes:
                count += len(node.entries)
                yield node

        return StreamParts(all_nodes(), lambda: decode_rest(self._reader, form, count))

    def _skip_module(self) -> None:
        """Skip the id of a module and its data. Each part begins with its type."""
        reader = self._reader
        reader.length()
        while (kind := reader.length()) != 0:
            if kind in (1, 2):
                reader.length()
            elif kind in (3, 4):
                reader.take(4 if kind == 3 else 8)
            elif kind == 5:
                reader.skip_string()
            else:
                raise BadValue("it has damaged data of a module")


def _elements(form: Form, reader: Reader, units: int) -> Iterator[tuple[Sequence[bytes], float]]:
    """Yield the elements in some units: an element, a member with its score, or a field and its value."""
    for _ in range(units):
        if form in (Form.LIST, Form.SET):
            yield (reader.string(),), 0
        elif form == Form.HASH:
            yield (reader.string(), reader.string()), 0
        elif form in (Form.SORTED_SET, Form.SORTED_SET_TEXT):
            yield (reader.string(),), decode_score(reader, form)
        elif form in (Form.LIST_QUICKLIST, Form.LIST_QUICKLIST_ZIPLISTS):
            for element in decode_node(reader, packed=form == Form.LIST_QUICKLIST):
                yield (element,), 0
        else:
            value = decode_value(bytes((form,)) + encode_string(reader.string()), reader.spend)
            assert isinstance(value, Value), "streams have forms of their own"
            if value.kind is Kind.HASH:
                yield from ((pair, 0) for pair in pairs_of(list(value.elements)))
            else:
                for element, score in zip(value.elements, value.scores or repeat(0.0), strict=False):
                    yield (element,), score


def _grouped(form: Form, elements: Iterator[tuple[Sequence[bytes], float]]) -> Iterator[Value]:
    """Yield elements in groups of a limited size."""
    kind = _UNITS[form]
    flat: list[bytes] = []
    scores: list[float] = []
    size = 0
    for element, score in elements:
        flat += element
        scores += [score] if kind is Kind.SORTED_SET else []
        size += sum(map(len, element))
        if len(flat) >= PART_ELEMENTS or size > WHOLE_BYTES_MAX:
            yield Value(kind, flat, scores)
            flat, scores, size = [], [], 0
    if flat:
        yield Value(kind, flat, scores)
