"""Convert replies of commands to Lua values, and results of scripts to replies, as Redis does."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from respraft.byte_strings import up_to_zero
from respraft.compat import CURRENT, Compat
from respraft.resp.errors import ReplyError
from respraft.resp.replies import (
    BigNumber,
    ByProtocol,
    Decimal,
    FlatMap,
    NullArray,
    PairMap,
    Pairs,
    Reply,
    SetReply,
    SimpleString,
    Verbatim,
    digits_of,
)  # fmt: skip

RESP3: Final = 3

_INT64_MIN: Final = -(1 << 63)

_PLAIN_NAMES: Final = frozenset({bytes, int, bool, type(None)})
"""What strings, numbers and booleans become as keys of a map. Tables cannot be keys of a dict."""

ELEMENT_BYTES: Final = 128
"""Memory of an element in a Lua table, besides its text. Tables double their size when they grow."""


def to_lua(reply: Reply, protocol: int) -> Any:
    """Return a reply as bytes, numbers, booleans, and lists and dicts of these.

    Each list and dict is a new object, because lupa takes equal objects for the same table.
    """
    kind = type(reply)
    if kind is bytes or kind is int:
        return reply
    if isinstance(reply, list):
        return [element if type(element) is bytes else to_lua(element, protocol) for element in reply]
    if isinstance(reply, tuple):
        return to_lua(list(reply), protocol)
    if reply is None or isinstance(reply, NullArray):
        return None if protocol == RESP3 else False
    if isinstance(reply, ReplyError):
        return {b"err": error_line(reply)}
    if isinstance(reply, SimpleString):
        return {b"ok": reply.text.encode("utf-8", "surrogateescape")}
    if isinstance(reply, ByProtocol):
        return to_lua(reply.resp3 if protocol == RESP3 else reply.resp2, protocol)
    return _to_resp3(reply) if protocol == RESP3 else _to_resp2(reply)


def _to_resp2(reply: Any) -> Any:
    kind = type(reply)  # Behind `isinstance`, compiled code would drop the class of a number.
    if issubclass(kind, float):
        return digits_of(reply)
    if issubclass(kind, int):
        return int(reply)
    if isinstance(reply, (Decimal, Verbatim)):
        return reply.text
    if isinstance(reply, (SetReply, FlatMap, PairMap)):
        return to_lua(list(reply.items), 2)
    pairs = reply.items if isinstance(reply, Pairs) else reply.items()
    return [to_lua(value, 2) for pair in pairs for value in pair]


def _to_resp3(reply: Any) -> Any:
    kind = type(reply)
    if issubclass(kind, int):  # Also a boolean.
        return reply
    if issubclass(kind, float):
        return {b"double": reply}
    if isinstance(reply, Decimal):
        return {b"double": float(reply.text)}
    if isinstance(reply, Verbatim):
        return {b"verbatim_string": {b"format": reply.format.encode(), b"string": reply.text}}
    if isinstance(reply, SetReply):
        return {b"set": {to_lua(member, 3): True for member in reply.items}}
    if isinstance(reply, Pairs):
        return [[to_lua(value, 3) for value in pair] for pair in reply.items]
    if isinstance(reply, FlatMap):
        reply = PairMap(list(zip(reply.items[::2], reply.items[1::2], strict=True)))
    pairs = reply.items if isinstance(reply, PairMap) else reply.items()
    return {b"map": {to_lua(name, 3): to_lua(value, 3) for name, value in pairs}}


def strings_in(value: Any) -> list[bytes]:
    """Return the strings in a value of `to_lua`, and an empty one for each other element."""
    found: list[bytes] = []
    _add_strings(found, [value])
    return found


def _add_strings(found: list[bytes], values: list[Any]) -> None:
    for value in values:
        kind = type(value)
        if kind is bytes:
            found.append(value)
            continue
        found.append(b"")
        if kind is list:
            _add_strings(found, value)
        elif kind is dict:
            _add_strings(found, [each for pair in value.items() for each in pair])


def error_line(error: ReplyError) -> bytes:
    """Return an error as scripts see it: the code, then the text."""
    return f"{error.code} {error.text}".encode("utf-8", "surrogateescape")


def to_error(line: bytes) -> ReplyError:
    """Return the reply for an error of a script."""
    line = _one_line(line.strip(b"\r\n"))
    code, _, text = line.decode("utf-8", "surrogateescape").partition(" ")
    return ReplyError(code, text)


def to_integer(value: float) -> int:
    """Cut a number as C does on x86."""
    return int(value) if abs(value) < 1 << 63 else _INT64_MIN


def to_reply(tokens: tuple[Any, ...], compat: Compat = CURRENT) -> Reply:
    """Build the reply from the list of `lua/sandbox/run.lua`.

    RAFT.ONCE stores replies, so all nodes must build the same objects.
    """
    simple = _OF_REDIS_7_4 if compat.redis_7_4 else _SIMPLE if compat.redis_edge_replies else _WITH_DECIMALS
    reply: Reply = _Tokens(tokens, simple).next_reply()
    return reply


class _Tokens:
    def __init__(self, tokens: tuple[Any, ...], simple: Mapping[bytes, Callable[[Any], Any]]) -> None:
        self._tokens, self._simple = tokens, simple
        self._at = 0

    def next_reply(self) -> Any:
        token = self._next()
        if type(token) is bytes or type(token) is int:
            return token
        if token is not True:
            return to_integer(token)
        kind: bytes = self._next()
        if kind == b"array":
            return self._next_replies(self._next())
        if kind == b"set":
            return SetReply(self._next_replies(self._next()))
        if kind == b"map":
            items = self._next_replies(2 * self._next())
            if all(type(name) in _PLAIN_NAMES for name in items[::2]):
                return dict(zip(items[::2], items[1::2], strict=True))
            return FlatMap(items)
        return self._simple[kind](self._next())

    def _next_replies(self, count: int) -> list[Any]:
        return [self.next_reply() for _ in range(count)]

    def _next(self) -> Any:
        self._at += 1
        return self._tokens[self._at - 1]


def _to_verbatim(text: bytes) -> Verbatim:
    return Verbatim(text[:3].decode("latin-1"), text[4:])


def _to_padded_verbatim(text: bytes) -> Verbatim:
    """Cut or pad the format to three characters."""
    name, _, rest = text.partition(b"\0")
    return Verbatim(_one_line(name[:3]).ljust(3).decode("latin-1"), rest)


def _to_status(text: bytes) -> SimpleString:
    return SimpleString(_one_line(text).decode("utf-8", "surrogateescape"))


def _one_line(text: bytes) -> bytes:
    """Keep a script from sending the beginning of another reply."""
    return text.replace(b"\r", b" ").replace(b"\n", b" ")


_SIMPLE: Final[dict[bytes, Callable[[Any], Any]]] = {
    b"null": lambda _: None,
    b"boolean": bool,
    b"double": float,
    b"big_number": lambda text: BigNumber(_one_line(text)),
    b"error": to_error,
    b"status": _to_status,
    b"verbatim": _to_verbatim,
}
_WITH_DECIMALS: Final = _SIMPLE | {b"big_number": lambda text: Decimal(_one_line(text))}
_OF_REDIS_7_4: Final = _SIMPLE | {
    b"error": lambda text: to_error(up_to_zero(text)),
    b"status": lambda text: _to_status(up_to_zero(text)),
    b"verbatim": _to_padded_verbatim,
}
