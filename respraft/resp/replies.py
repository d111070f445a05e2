"""Encode replies: turn the values that commands return into RESP2 or RESP3.

    reply                     RESP2                    RESP3
    bytes                     $5 bulk string           $5
    int, LocalCount           :1                       :1
    bool                      :1, :0                   #t, #f
    float, EarlierDouble      bulk string              ,1.5
    Decimal                   bulk string              ,1.5
    BigNumber                 bulk string              (123
    None                      $-1                      _
    NULL_ARRAY                *-1                      _
    list, tuple               *2                       *2
    dict, FlatMap             *4, name, value, ...     %2
    SetReply                  *2                       ~2
    Pairs                     *4, one, other, ...      *2, each *2
    PairMap                   *2, each *2              %2
    Push                      *2                       >2
    Several                   one after the other      one after the other
    Verbatim                  bulk string              =8 txt:text
    SimpleString, OK          +OK                      +OK
    ReplyError                -ERR text                -ERR text
    ByProtocol                its first form           its second form
    Encoded, EncodedParts     as it was encoded before

A command returns these values, and does not need to know the protocol of the client. `str` is not possible;
use bytes or `SimpleString`.

`encode_all` is called for each bundle of commands, so it must be fast. It checks for the most frequent types
first. A large value is copied only once, by the final join. `encode_strings` is for collections with many
small elements.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from io import BytesIO
from itertools import chain
from typing import Any, Final, TypeAlias
from zlib import crc32

from respraft.resp.doubles import format_double
from respraft.resp.earlier_double import EarlierDouble
from respraft.resp.errors import ReplyError, Shelved
from respraft.resp.local_count import LocalCount

RESP2: Final = 2
RESP3: Final = 3
_FOR_CHECKSUM: Final = 0
"""In place of a protocol: like RESP3, but without what may differ between nodes."""

_JOINED_PARTS_MAX: Final = 50_000
"""A join needs 80 bytes for each part. For more parts, the page faults take longer than the encoding."""

_JOINED_BYTES_MAX: Final = 1 << 20
"""Longer replies are not copied for their checksum."""

_CRLF: Final = b"\r\n"
_FORMAT_LETTERS: Final = 3
_SHORT: Final = 1024
_SHORT_HEADERS: Final = tuple(b"$%d\r\n" % length for length in range(_SHORT))
_NEXT_SHORT_HEADERS: Final = tuple(b"\r\n$%d\r\n" % length for length in range(_SHORT))
_SHORT_INTEGERS: Final = tuple(b":%d\r\n" % number for number in range(_SHORT))
_STRINGS_MIN: Final = 8
_STRINGS_MAX: Final = 1024


@dataclass(frozen=True, slots=True)
class SimpleString:
    """A status such as OK. It must not contain a line break."""

    text: str


@dataclass(frozen=True, slots=True)
class SetReply:
    """A set. It is sent in the order of `items`, which must all be different."""

    items: Sequence[Any]


@dataclass(frozen=True, slots=True)
class Pairs:
    """Members with their scores, or fields with their values, in order. Names may repeat."""

    items: Sequence[tuple[Any, Any]]


@dataclass(frozen=True, slots=True)
class PairMap:
    """Names with their values, in order. Names may repeat."""

    items: Sequence[tuple[Any, Any]]


@dataclass(frozen=True, slots=True)
class FlatMap:
    """A name, its value, the next name, its value, and so on."""

    items: Sequence[Any]


@dataclass(frozen=True, slots=True)
class Push:
    """A message that is not the reply to a command, such as a published message."""

    items: Sequence[Any]


@dataclass(frozen=True, slots=True)
class Several:
    """Several replies to one command."""

    items: Sequence[Any]


@dataclass(frozen=True, slots=True)
class Verbatim:
    """Text for people. `format` is txt or mkd (Markdown)."""

    format: str
    text: bytes


@dataclass(frozen=True, slots=True)
class Decimal:
    """A number whose digits the command has chosen."""

    text: bytes


@dataclass(frozen=True, slots=True)
class BigNumber:
    """An integer of any length. Only scripts return it."""

    text: bytes


@dataclass(frozen=True, slots=True)
class ByProtocol:
    """A reply that has another structure in each protocol, and the same strings."""

    resp2: Any
    resp3: Any


@dataclass(frozen=True, slots=True)
class Encoded:
    """A reply whose bytes exist already (`encode_short`, `encode_strings`)."""

    resp2: bytes
    resp3: bytes
    rest: bytes = b""
    """What follows in both protocols."""


@dataclass(frozen=True, slots=True)
class EncodedParts:
    """A large reply whose bytes exist already (`large_replies.py`)."""

    resp2: list[bytes]
    resp3: list[bytes]
    size: int
    """What `size_of` has returned for it before."""


class NullArray:
    """The type of NULL_ARRAY, which is a missing array. An empty array is `[]`."""

    __slots__ = ()

    def __reduce__(self) -> str | tuple[Any, ...]:
        return "NULL_ARRAY"


class Later(NullArray):
    """A read has found nothing. If its client blocks, the read is retried as another command."""

    __slots__ = ("args",)

    def __init__(self, args: list[bytes]) -> None:
        self.args = args

    def __reduce__(self) -> str | tuple[Any, ...]:
        return Later, (self.args,)


NULL_ARRAY: Final = NullArray()
OK: Final = SimpleString("OK")
QUEUED: Final = SimpleString("QUEUED")
PONG: Final = SimpleString("PONG")

# The elements of a container are replies as well. They are `Any`, because lists are invariant in Python's
# type system: otherwise a command could not return a list[bytes].
Reply: TypeAlias = (
    bytes
    | int
    | float
    | list[Any]
    | tuple[Any, ...]
    | dict[Any, Any]
    | SimpleString
    | SetReply
    | Pairs
    | PairMap
    | FlatMap
    | Push
    | Several
    | Verbatim
    | Decimal
    | BigNumber
    | ByProtocol
    | Encoded
    | EncodedParts
    | NullArray
    | ReplyError
    | None
)


def is_nil(reply: Reply) -> bool:
    """Tell whether a reply says that there is nothing."""
    return reply is None or isinstance(reply, NullArray)


def is_error(reply: object) -> bool:
    """Tell whether a reply is an error. `isinstance` is slow to say no, so the usual replies come first."""
    if type(reply) is int or type(reply) is bytes or reply is OK or reply is None or type(reply) is list:
        return False
    return isinstance(reply, ReplyError)


def size_of(reply: Reply) -> int:
    """Return the bytes of all strings in a reply. A string that repeats counts each time."""
    if type(reply) is bytes:
        return len(reply)
    if type(reply) is int or reply is OK or reply is None:
        return 0
    if isinstance(reply, (list, tuple)):
        return _size_of_all(reply)
    if isinstance(reply, Encoded):
        return max(len(reply.resp2), len(reply.resp3)) + len(reply.rest)
    if isinstance(reply, (SetReply, Pairs, PairMap, FlatMap, Push, Several)):
        return _size_of_all(reply.items)
    if isinstance(reply, EncodedParts):
        return reply.size
    if isinstance(reply, ByProtocol):
        return size_of(reply.resp2)
    if isinstance(reply, dict):
        return _size_of_all(list(reply.items()))
    if isinstance(reply, (SimpleString, ReplyError)):
        return len(reply.text)
    return len(reply.text) if isinstance(reply, (Verbatim, Decimal, BigNumber)) else 0


def _size_of_all(replies: Sequence[Any]) -> int:
    size = 0
    for reply in replies if isinstance(replies, list) else list(replies):  # That loop is the fastest.
        size += len(reply) if type(reply) is bytes else size_of(reply)
    return size


def encode(reply: Reply, protocol: int) -> bytes:
    """Return the bytes of one reply. `protocol` is RESP2 or RESP3."""
    return encode_all((reply,), protocol)


def encode_all(replies: Sequence[Reply], protocol: int) -> bytes:
    """Return the bytes of several replies, in their order."""
    parts: list[bytes] = []
    append_all(parts, replies, protocol)
    if len(parts) <= _JOINED_PARTS_MAX:
        return b"".join(parts)
    joined = BytesIO()
    joined.writelines(parts)
    return joined.getvalue()


def checksum(replies: list[Reply], value: int) -> int:
    """Continue the CRC-32 `value` with the bytes of replies, however they are represented in memory."""
    parts: list[bytes] = []
    append_all(parts, replies, _FOR_CHECKSUM)
    size = 0
    for part in parts:
        size += len(part)
    for piece in parts if size > _JOINED_BYTES_MAX else [b"".join(parts)]:
        value = crc32(piece, value)
    return value


def push_header(count: int, protocol: int) -> bytes:
    """Return the beginning of a `Push` with this many items."""
    return b"%b%d\r\n" % (b">" if protocol == RESP3 else b"*", count)


def encode_short(reply: Reply, protocol: int, bytes_max: int) -> bytes | None:
    """Return the bytes of one reply, or None if they are too many. Large values are not copied then."""
    parts: list[bytes] = []
    append_all(parts, (reply,), protocol)
    return b"".join(parts) if sum(map(len, parts)) <= bytes_max else None


def encode_strings(reply: Reply) -> Reply:
    """Encode a reply that has many short strings and nothing else; return any other reply as it is.

    A server runs the commands of many clients, and then encodes their replies. Meanwhile a hundred thousand
    small objects would push each other out of the processor's cache.
    """
    if type(reply) is list:
        strings: object = reply
        resp3 = b"*%d" % len(reply)
    elif type(reply) is SetReply:
        strings = reply.items
        resp3 = b"~%d" % len(reply.items)
    elif type(reply) is FlatMap:
        strings = reply.items
        resp3 = b"%%%d" % (len(reply.items) // 2)
    else:
        return reply
    if type(strings) is not list or not _STRINGS_MIN <= len(strings) <= _STRINGS_MAX:
        return reply
    parts = [_CRLF] * (2 * len(strings) + 1)
    place = 0
    for string in strings:
        if type(string) is not bytes or len(string) >= _SHORT:
            return reply
        parts[place] = _NEXT_SHORT_HEADERS[len(string)]
        parts[place + 1] = string
        place += 2
    return Encoded(b"*%d" % len(strings), resp3, b"".join(parts))


def append_all(parts: list[bytes], replies: Iterable[Reply], protocol: int) -> None:
    """Add the bytes of replies to `parts`, which the caller joins."""
    # `parts.append` has no shorter name here, because mypyc compiles the method call to a few instructions.
    # A loop over a list is faster than one over any sequence.
    listed: list[Any] = replies if type(replies) is list else list(replies)
    # The line break after a string goes with the next header. So there are fewer parts.
    open_string = False
    for reply in listed:
        if type(reply) is bytes:
            length = len(reply)
            if length >= _SHORT:
                parts.append((b"\r\n$%d\r\n" if open_string else b"$%d\r\n") % length)
            else:
                parts.append(_NEXT_SHORT_HEADERS[length] if open_string else _SHORT_HEADERS[length])
            parts.append(reply)
            open_string = True
            continue
        if open_string:
            parts.append(_CRLF)
            open_string = False
        if reply is OK:
            parts.append(b"+OK\r\n")
        elif type(reply) is int:
            parts.append(_SHORT_INTEGERS[reply] if 0 <= reply < _SHORT else b":%d\r\n" % reply)
        elif reply is None:
            parts.append(b"$-1\r\n" if protocol == RESP2 else b"_\r\n")
        elif type(reply) is list:
            _append_array(parts, reply, protocol)
        else:
            _APPEND_BY_TYPE[type(reply)](parts, reply, protocol)
    if open_string:
        parts.append(_CRLF)


def _append_array(parts: list[bytes], reply: Sequence[Reply], protocol: int) -> None:
    parts.append(b"*%d\r\n" % len(reply))
    append_all(parts, reply, protocol)


def _append_map(parts: list[bytes], reply: dict[Reply, Reply], protocol: int) -> None:
    parts.append(b"*%d\r\n" % (2 * len(reply)) if protocol == RESP2 else b"%%%d\r\n" % len(reply))
    flat: list[Reply] = []
    for name, value in reply.items():
        flat.append(name)
        flat.append(value)
    append_all(parts, flat, protocol)


def _append_set(parts: list[bytes], reply: SetReply, protocol: int) -> None:
    parts.append((b"*%d\r\n" if protocol == RESP2 else b"~%d\r\n") % len(reply.items))
    append_all(parts, reply.items, protocol)


def _append_pairs(parts: list[bytes], reply: Pairs, protocol: int) -> None:
    if protocol != RESP2:
        _append_array(parts, reply.items, protocol)
        return
    parts.append(b"*%d\r\n" % (2 * len(reply.items)))
    flat: list[Reply] = []
    for name, value in reply.items:
        flat.append(name)
        flat.append(format_double(value) if type(value) is float else value)
    append_all(parts, flat, protocol)


def _append_pair_map(parts: list[bytes], reply: PairMap, protocol: int) -> None:
    if protocol == RESP2:
        _append_array(parts, reply.items, protocol)
    else:
        parts.append(b"%%%d\r\n" % len(reply.items))
        append_all(parts, chain.from_iterable(reply.items), protocol)


def _append_flat_map(parts: list[bytes], reply: FlatMap, protocol: int) -> None:
    count = len(reply.items)
    parts.append(b"*%d\r\n" % count if protocol == RESP2 else b"%%%d\r\n" % (count // 2))
    append_all(parts, reply.items, protocol)


def _append_several(parts: list[bytes], reply: Several, protocol: int) -> None:
    append_all(parts, reply.items, protocol)


def _append_push(parts: list[bytes], reply: Push, protocol: int) -> None:
    parts.append(push_header(len(reply.items), protocol))
    append_all(parts, reply.items, protocol)


def _append_verbatim(parts: list[bytes], reply: Verbatim, protocol: int) -> None:
    if protocol == RESP2:
        append_all(parts, (reply.text,), protocol)
        return
    letters = reply.format.ljust(_FORMAT_LETTERS).encode("latin-1")  # A script may choose any bytes.
    assert len(letters) == _FORMAT_LETTERS, "RESP3 requires three letters"
    parts.append(b"=%d\r\n%b:%b\r\n" % (len(reply.text) + 4, letters, reply.text))


def _append_simple(parts: list[bytes], reply: SimpleString, protocol: int) -> None:
    del protocol
    parts.append(b"+%b\r\n" % reply.text.encode("utf-8", "surrogateescape"))


def _append_error(parts: list[bytes], reply: ReplyError, protocol: int) -> None:
    del protocol
    # The text may contain bytes from the client. As in Redis, line breaks are removed at the ends and
    # replaced by spaces elsewhere, because an error must be one line.
    text = reply.text.strip("\r\n").replace("\r", " ").replace("\n", " ")
    line = f"-{reply.code} {text}" if text else f"-{reply.code}"  # A script may choose a code without text.
    parts.append(line.encode("utf-8", "surrogateescape") + _CRLF)


def _append_bool(parts: list[bytes], reply: bool, protocol: int) -> None:
    if protocol == RESP2:
        parts.append(b":1\r\n" if reply else b":0\r\n")
    else:
        parts.append(b"#t\r\n" if reply else b"#f\r\n")


def _append_local_count(parts: list[bytes], reply: int, protocol: int) -> None:
    parts.append(b":%d\r\n" % (0 if protocol == _FOR_CHECKSUM else reply))


def _append_float(parts: list[bytes], reply: Any, protocol: int) -> None:
    if protocol == RESP2:
        append_all(parts, (digits_of(reply),), protocol)
    else:
        parts.append(b",%b\r\n" % digits_of(reply))


def digits_of(number: Any) -> bytes:
    """Return a double as both protocols spell it. Compiled code would drop the class of a `float`."""
    return number.digits if type(number) is EarlierDouble else format_double(number)


def _append_decimal(parts: list[bytes], reply: Decimal, protocol: int) -> None:
    if protocol == RESP2:
        append_all(parts, (reply.text,), protocol)
    else:
        parts.append(b",%b\r\n" % reply.text)


def _append_big_number(parts: list[bytes], reply: BigNumber, protocol: int) -> None:
    if protocol == RESP2:
        append_all(parts, (reply.text,), protocol)
    else:
        parts.append(b"(%b\r\n" % reply.text)


def _append_by_protocol(parts: list[bytes], reply: ByProtocol, protocol: int) -> None:
    append_all(parts, (reply.resp2 if protocol == RESP2 else reply.resp3,), protocol)


def _append_encoded(parts: list[bytes], reply: Encoded, protocol: int) -> None:
    parts.append(reply.resp2 if protocol == RESP2 else reply.resp3)
    parts.append(reply.rest)


def _append_encoded_parts(parts: list[bytes], reply: EncodedParts, protocol: int) -> None:
    parts.extend(reply.resp2 if protocol == RESP2 else reply.resp3)


def _append_null_array(parts: list[bytes], reply: NullArray, protocol: int) -> None:
    del reply
    parts.append(b"*-1\r\n" if protocol == RESP2 else b"_\r\n")


_APPEND_BY_TYPE: Final[dict[type, Callable[[list[bytes], Any, int], None]]] = {
    tuple: _append_array,
    dict: _append_map,
    SetReply: _append_set,
    Pairs: _append_pairs,
    PairMap: _append_pair_map,
    FlatMap: _append_flat_map,
    Push: _append_push,
    Several: _append_several,
    Verbatim: _append_verbatim,
    SimpleString: _append_simple,
    ReplyError: _append_error,
    Shelved: _append_error,
    bool: _append_bool,
    LocalCount: _append_local_count,
    float: _append_float,
    EarlierDouble: _append_float,
    Decimal: _append_decimal,
    BigNumber: _append_big_number,
    ByProtocol: _append_by_protocol,
    Encoded: _append_encoded,
    EncodedParts: _append_encoded_parts,
    NullArray: _append_null_array,
    Later: _append_null_array,
}
