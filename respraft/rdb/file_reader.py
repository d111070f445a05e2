"""Reads an RDB file of Redis or Valkey, from its beginning to its end: `file_writer.py` shows the format.

A value is returned whole, as RESTORE takes it. A large collection is returned in parts, so that the memory
does not grow with it.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, repeat
from pathlib import Path
from typing import Final, NamedTuple, Protocol, TypeAlias, TypeVar

from respraft.byte_strings import BYTE, total_length
from respraft.presence import is_file
from respraft.rdb.dump import crc64
from respraft.rdb.file_format import NARROW_FIELD, SHARD_FIELD, Code
from respraft.rdb.foreign import decode_json, skip_array, skip_key_metadata, skip_module_data
from respraft.rdb.primitives import (
    VALUE_BYTES_MAX,
    BadFile,
    BadValue,
    EmptyValue,
    ForeignValue,
    Reader,
    as_integer,
    encode_length,
    signed_of,
    spend_nothing,
)
from respraft.rdb.streams import FORMS, StreamNode, StreamValue, decode_nodes, decode_rest
from respraft.rdb.values import (
    KINDS,
    TTL_FORMS,
    Form,
    Kind,
    Value,
    decode_fields,
    decode_node,
    decode_score,
    decode_value,
    encode_set,
    form_of,
)
from respraft.rdb.versions import REDIS_8_8, VALKEY_9, is_known, is_valkey

MAGIC: Final = (b"REDIS", b"VALKEY")
"""A file begins with one of these."""

READ_BYTES: Final = 1 << 20

WHOLE_UNITS_MAX: Final = 1000
WHOLE_BYTES_MAX: Final = 256 << 10
WHOLE_PACKED_BYTES_MAX: Final = 32 << 10
WHOLE_STREAM_ELEMENTS_MAX: Final = 5000
"""A larger collection comes in parts. RESTORE has limits, and other clients would wait for it. A packed
element may have only two bytes. The elements of a stream are its fields and values, or its pending
entries."""

PART_ELEMENTS: Final = 1000
"""Elements of a part."""

_PACKED: Final = frozenset(
    {
        Form.HASH_ZIPMAP,
        Form.LIST_ZIPLIST,
        Form.SET_INTSET,
        Form.SORTED_SET_ZIPLIST,
        Form.HASH_ZIPLIST,
        Form.HASH_LISTPACK,
        Form.SORTED_SET_LISTPACK,
        Form.SET_LISTPACK,
    }
)
"""Forms that are one string."""

_NODES: Final = frozenset({Form.LIST_QUICKLIST, Form.LIST_QUICKLIST_ZIPLISTS})

_EMPTY_BYTES: Final = {
    Form.HASH_ZIPMAP: 2,
    **dict.fromkeys(
        (Form.HASH_LISTPACK, Form.SORTED_SET_LISTPACK, Form.SET_LISTPACK, Form.LIST_QUICKLIST), 7
    ),
    Form.SET_INTSET: 8,
    **dict.fromkeys(
        (Form.HASH_ZIPLIST, Form.SORTED_SET_ZIPLIST, Form.LIST_ZIPLIST, Form.LIST_QUICKLIST_ZIPLISTS), 11
    ),
}
"""The size of a packed unit without elements."""

MEMBER_TTL: Final = "TTL of a member, set by KeyDB's EXPIREMEMBER. The member no longer expires"

_Part = TypeVar("_Part")

_Element: TypeAlias = tuple[Sequence[bytes], float, int]
"""An element, a member, or a field and its value; the score; the expire time."""


class Library(NamedTuple):
    """A library of functions."""

    code: bytes


class Script(NamedTuple):
    """A script for EVALSHA. Redis 7 does not write them."""

    body: bytes


@dataclass(init=False)  # A generated `__init__` would not be compiled.
class Text:
    """A string."""

    value: bytes

    def __init__(self, value: bytes) -> None:
        self.value = value


class Json(NamedTuple):
    """A JSON document."""

    text: bytes


@dataclass(init=False)
class Whole:
    """A value as RESTORE takes it, without version and checksum."""

    value: bytes

    def __init__(self, value: bytes) -> None:
        self.value = value


class Parts(NamedTuple):
    """A large or empty collection, or a hash with TTLs. The parts can be read until the next item is."""

    parts: Iterator[Value]


class StreamParts(NamedTuple):
    """A large stream: its nodes, and then everything else. They can be read until the next item is."""

    nodes: Iterator[StreamNode]
    rest: Callable[[], StreamValue]


class Unknown(NamedTuple):
    """A value or other data that respraft cannot store."""

    name: str
    database: int = 0
    key: bytes | None = None
    """The key to which an item of its own belongs."""


AnyValue: TypeAlias = Text | Json | Whole | StreamValue | Parts | StreamParts | Unknown


@dataclass(init=False)
class Entry:
    """A key with its value."""

    database: int
    key: bytes
    expire_at: int
    """Unix ms; 0: none."""
    value: AnyValue
    metadata: Unknown | None

    def __init__(
        self, database: int, key: bytes, expire_at: int, value: AnyValue, metadata: Unknown | None = None
    ) -> None:
        self.database, self.key, self.expire_at = database, key, expire_at
        self.value, self.metadata = value, metadata


Item: TypeAlias = Library | Script | Entry | Unknown


class Source(Protocol):
    """A file, or something like it."""

    def read(self, size: int, /) -> bytes:
        """Return up to `size` bytes; b"" at the end."""
        ...


class FileReader(Reader):
    """Reads from a file what `Reader` reads from bytes."""

    __slots__ = ("_begin", "_checked", "_crc", "_file", "_kept", "_size")

    def __init__(self, file: Source, size: int | None = None) -> None:
        """Begin to read. With the size of the file, a damaged length is found before its bytes are read."""
        super().__init__(b"", spend_nothing)
        self._size = 1 << 63 if size is None else size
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
        """Return how many bytes are left, or more than any value has if the size is not known."""
        return self._size - self.position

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
        if count > self.left:
            raise BadValue("it ends too early")
        if count > VALUE_BYTES_MAX:
            raise BadValue("a string is too long")
        self.checksum()
        kept = self._at if self._kept is None else self._kept
        parts = [self._data[kept:]]
        missing = count - (len(self._data) - self._at)
        while missing > 0:
            part = self._file.read(READ_BYTES)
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


class RdbReader:
    """One RDB file."""

    def __init__(self, file: Source, size: int | None = None) -> None:
        """Read the beginning of a file, whose size may be known. Raises BadValue if it is not an RDB file."""
        self.is_shard = False
        """The file is from one shard of a cluster. Those of older Redis versions do not tell."""
        self.stream_database = 0
        """The database of the replication stream that follows the file. It is known at the end."""
        self._reader = reader = FileReader(file, size)
        try:
            head = reader.take(9)
        except BadValue:
            head = b""
        name = head.rstrip(b"0123456789")
        if name not in MAGIC:
            raise BadValue("it is not an RDB file: these begin with REDIS or VALKEY and a version")
        self._version = int(head[len(name) :])
        if name == b"VALKEY":
            self._version = max(self._version, VALKEY_9)

    @property
    def position(self) -> int:
        """How many bytes of the file were read."""
        return self._reader.position

    def items(self, advance: Callable[[int], object] = lambda _size: None) -> Iterator[Item]:
        """Yield everything in the file. Raises BadValue with the offset if it is damaged, as parts do.

        `advance` gets the number of bytes that were read since its last call.
        """
        reader, told = self._reader, 0
        try:
            for item in self._items():
                yield item
                if reader.position - told >= READ_BYTES:
                    advance(reader.position - told)
                    told = reader.position
        except BadValue as error:
            raise self._located(error) from None
        advance(reader.position - told)

    def _items(self) -> Iterator[Item]:
        reader = self._reader
        database = expire_at = 0
        key, metadata = b"", None
        while (code := reader.byte()) != Code.END:
            match code:
                case _ if code < Code.KEY_METADATA:
                    key = reader.string()
                    value = read_value(reader, code, self._version)
                    if isinstance(value, (Text, Whole)):
                        yield Entry(database, key, expire_at, value, metadata)
                    else:
                        yield Entry(database, key, expire_at, self._with_offsets(value), metadata)
                        read_to_end(value)
                    expire_at, metadata = 0, None
                case Code.DATABASE:
                    database = reader.length()
                case Code.EXPIRETIME_MS:
                    expire_at = max(1, signed_of(reader.take(8)))
                case Code.EXPIRETIME_S:
                    expire_at = max(1, 1000 * int.from_bytes(reader.take(4), "little"))
                case Code.KEY_METADATA if not is_valkey(self._version):
                    metadata = Unknown(skip_key_metadata(reader))
                case _:
                    if (item := self._other(code, database, key)) is not None:
                        yield item
        self._check()

    def _other(self, code: int, database: int, last_key: bytes) -> Item | None:
        """Read what is no part of an entry, or has no use here."""
        reader = self._reader
        match code:
            case Code.SIZES:
                reader.length(), reader.length()
            case Code.FREQUENCY:
                reader.byte()
            case Code.IDLE:
                reader.length()
            case Code.SLOTS:
                self.is_shard = True
                reader.length(), reader.length(), reader.length()
            case Code.FIELD:
                name, value = reader.string(), reader.string()
                self.is_shard |= name in (SHARD_FIELD, b"slot-info")
                if name == b"repl-stream-db":
                    self.stream_database = max(0, as_integer(value) or 0)
                if name == b"keydb-subexpire-when":
                    return Unknown(MEMBER_TTL, database, last_key)
                return Script(value) if name == b"lua" else None
            case Code.LIBRARY:
                return Library(reader.string())
            case Code.MODULE:
                module = skip_module_data(reader)
                return None if module is None else Unknown(module)
            case Code.KEY_METADATA:  # In Valkey: the name of a job, and ranges of slots.
                reader.skip_string()
                for _ in range(2 * reader.count(2)):
                    reader.length()
                return Unknown("the rest of the slots that the source is still importing")
            case _:
                raise BadValue(f"it has the unknown opcode {code}")
        return None

    def _check(self) -> None:
        found = self._reader.checksum()
        if self._version >= 5:
            expected = int.from_bytes(self._reader.take(8), "little")
            if expected not in (0, found):  # 0: Redis was told to write none.
                raise BadValue("its checksum is wrong, so it is damaged")

    def _with_offsets(self, value: AnyValue) -> AnyValue:
        """Return a value whose parts name the offset of any damage."""
        if isinstance(value, Parts):
            return Parts(self._locating(value.parts))
        if not isinstance(value, StreamParts):
            return value

        def rest() -> StreamValue:
            try:
                return value.rest()
            except BadValue as error:
                raise self._located(error) from None

        return StreamParts(self._locating(value.nodes), rest)

    def _locating(self, parts: Iterator[_Part]) -> Iterator[_Part]:
        try:
            for part in parts:  # noqa: UP028 - `yield from` would close them before `read_to_end`.
                yield part
        except BadValue as error:
            raise self._located(error) from None

    def _located(self, error: BadValue) -> BadValue:
        if isinstance(error, BadFile):
            return error
        newer = f". Its version {self._version} is newer than those of Redis 8.8 and Valkey 9.1"
        return BadFile(self.position, f"{error}{'' if is_known(self._version) else newer}")


def fields_of(path: Path) -> dict[bytes, bytes]:
    """Return the fields with which an RDB file begins, such as `ctime`; none for what is no readable one."""
    fields: dict[bytes, bytes] = {}
    if is_file(path):
        with suppress(BadValue, OSError), path.open("rb") as file:
            reader = FileReader(file, READ_BYTES)
            is_rdb = reader.take(9).startswith(MAGIC)
            while is_rdb and reader.byte() == Code.FIELD:
                name = reader.string()
                fields[name] = reader.string()
    return fields


def is_narrow(fields: dict[bytes, bytes]) -> bool:
    """Tell by the fields of a file whether its server reads narrow back-lengths (`listpack.py`)."""
    for name, first in ((b"valkey-ver", [9, 1]), (b"redis-ver", [8, 8])):
        release = [as_integer(part) or 0 for part in fields.get(name, b"").split(b".")]
        if first <= release < [255]:  # Unreleased builds of any age say 255.
            return True
    return NARROW_FIELD in fields


def read_value(reader: FileReader, byte: int, version: int) -> AnyValue:
    """Return the value that follows its first byte. Raises BadValue."""
    form = form_of(byte, version)
    if form == Form.STRING:
        return Text(reader.string())
    if form in TTL_FORMS:
        return Parts(_grouped(Kind.HASH, _timed_fields(reader, form)))
    if form in KINDS:
        return _collection(reader, form)
    if form in FORMS:
        return _StreamReader(reader, form).value()
    if form == Form.MODULE:
        try:
            return Json(decode_json(reader))
        except ForeignValue as other:
            return Unknown(str(other))
    if form == Form.ARRAY:
        return Unknown(skip_array(reader))
    raise BadValue(f"it has a value of the unknown type {byte}")


def read_to_end(value: AnyValue) -> None:
    """Read the parts of a value that nobody has read."""
    if isinstance(value, Parts):
        deque(value.parts, 0)
    elif isinstance(value, StreamParts):
        deque(value.nodes, 0)
        value.rest()


def _collection(reader: FileReader, form: int) -> Whole | Parts:
    """Return a collection. A *unit* is what its form repeats: an element, a pair or a packed node."""
    packed = form in _PACKED
    bytes_max = WHOLE_PACKED_BYTES_MAX if packed or form in _NODES else WHOLE_BYTES_MAX
    units, size = 1 if packed else reader.count(), 0
    reader.keep()
    for done in range(units):
        if done >= WHOLE_UNITS_MAX or size > bytes_max:
            before = Reader(reader.since(), reader.spend)
            elements = chain(_elements(form, before, done), _elements(form, reader, units - done))
            return Parts(_grouped(KINDS[form], elements))
        size += _skip_unit(reader, form)
    value = reader.since()
    if size > bytes_max:
        return Parts(_grouped(KINDS[form], _elements(form, Reader(value, reader.spend), units)))
    whole = b"%b%b%b" % (BYTE[form], b"" if packed else encode_length(units), value)
    if not units or (size == _EMPTY_BYTES.get(form, -1) * units and _is_empty(whole)):
        return Parts(iter(()))
    if form == Form.SET_LISTPACK:  # RESTORE takes this form only from feature level 3.
        return Whole(encode_set(_unpacked(form, Reader(value, reader.spend)).elements, integers=False))
    return Whole(whole)


def _is_empty(value: bytes) -> bool:
    try:
        decode_value(value, spend_nothing, None, REDIS_8_8)
    except BadValue as error:
        return isinstance(error, EmptyValue)
    return False


def _skip_unit(reader: Reader, form: int) -> int:
    """Skip a unit, and return its size."""
    if form == Form.LIST_QUICKLIST:
        reader.length()
    size = reader.skip_string()
    if form == Form.HASH:
        size += reader.skip_string()
    elif form in (Form.SORTED_SET, Form.SORTED_SET_TEXT):
        decode_score(reader, form)
    return size


class _StreamReader:
    def __init__(self, reader: Reader, form: int) -> None:
        self._reader = reader
        self._form = form
        self._entries = 0  # In the nodes so far.
        self._rest: StreamValue | None = None

    def value(self) -> StreamValue | StreamParts:
        nodes, first, elements, size = self._nodes(), [], 0, 0
        for node in nodes:
            first.append(node)
            for _, fields in node.entries:
                elements += len(fields)
                size += total_length(fields)
            if elements > WHOLE_STREAM_ELEMENTS_MAX or size > WHOLE_BYTES_MAX:
                return StreamParts(chain(first, nodes), self.rest)
        self._rest = stream = decode_rest(self._reader, self._form, self._entries, first)
        if sum(len(group.pending) for group in stream.groups) > WHOLE_STREAM_ELEMENTS_MAX:
            return StreamParts(iter(first), self.rest)
        return stream

    def rest(self) -> StreamValue:
        if self._rest is None:
            self._rest = decode_rest(self._reader, self._form, self._entries, [])
        return self._rest

    def _nodes(self) -> Iterator[StreamNode]:
        for node in decode_nodes(self._reader):
            self._entries += len(node.entries)
            yield node


def _timed_fields(reader: Reader, form: int) -> Iterator[_Element]:
    for field, value, expire_at in decode_fields(reader, form):
        yield (field, value), 0.0, expire_at


def _elements(form: int, reader: Reader, units: int) -> Iterator[_Element]:
    """Yield the elements in some units."""
    for _ in range(units):
        if form in (Form.LIST, Form.SET):
            yield (reader.string(),), 0.0, 0
        elif form == Form.HASH:
            yield (reader.string(), reader.string()), 0.0, 0
        elif form in (Form.SORTED_SET, Form.SORTED_SET_TEXT):
            yield (reader.string(),), decode_score(reader, form), 0
        elif form in _NODES:
            for element in decode_node(reader, packed=form == Form.LIST_QUICKLIST):
                yield (element,), 0.0, 0
        else:
            value = _unpacked(form, reader)
            if value.kind is Kind.HASH:
                for at in range(0, len(value.elements), 2):
                    yield value.elements[at : at + 2], 0.0, 0
            else:
                for element, score in zip(value.elements, value.scores or repeat(0.0), strict=False):
                    yield (element,), score, 0


def _unpacked(form: int, reader: Reader) -> Value:
    """Return a collection in one of the forms that are one string."""
    packed = reader.string()
    value = decode_value(BYTE[form] + encode_length(len(packed)) + packed, reader.spend, None, REDIS_8_8)
    assert isinstance(value, Value), "streams have forms of their own"
    return value


def _grouped(kind: Kind, elements: Iterator[_Element]) -> Iterator[Value]:
    """Yield elements in groups of a limited size."""
    flat: list[bytes] = []
    scores: list[float] = []
    times: list[int] = []
    size = 0
    for element, score, expire_at in elements:
        flat += element
        if kind is Kind.SORTED_SET:
            scores.append(score)
        elif kind is Kind.HASH:
            times.append(expire_at)
        size += sum(len(each) for each in element)
        if len(flat) >= PART_ELEMENTS or size > WHOLE_BYTES_MAX:
            yield Value(kind, flat, scores, times)
            flat, scores, times, size = [], [], [], 0
    if flat:
        yield Value(kind, flat, scores, times)
