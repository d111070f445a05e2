"""Parse requests: turn the bytes that a client sends into commands.

A command is an array of bulk strings, or one line of arguments (*inline*, for people who use telnet):

    *2 \\r\\n  $3 \\r\\n GET \\r\\n  $5 \\r\\n hello \\r\\n
    GET hello \\r\\n

There are two parsers, which return the same commands (a test compares them):

* **The fast parser** splits the received bytes at line ends, and compares all announced lengths with the real
  ones. It handles complete commands as client libraries write them, which is nearly everything. If anything
  is unusual, for example a line end within a value, it returns nothing and leaves the bytes to the other
  parser. Bytes that look like one or a few commands are split at the announced lengths instead.
* **The exact parser** works step by step. It handles everything else, and a command whose end has not
  arrived. It detects invalid requests, and reports them with the texts of Redis 7.0. A large value is copied
  twice, into the buffer and out of it, however many pieces it arrives in.

As in Redis, the two bytes after a value are skipped without a check, and so is the byte after the `\\r` of a
header.

Memory is used only for bytes that have arrived, and not for an announced length.
"""

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from respraft.resp.errors import ReplyError

if TYPE_CHECKING:
    from mypy_extensions import i64

_SPLIT_ARGUMENTS_MAX: Final = 1024
"""Commands with more arguments are left to the exact parser."""

_PARTS_A_STEP: Final = 4
"""Number of lines that the fast parser splits in the time of one step. A GET has five lines."""

_LARGE_BYTES: Final = 2048
"""Received bytes of at least this size may be one command with a large value. Searching the value for line
ends would be a noticeable part of the work for such a SET.
"""

_SHORT_BYTES: Final = 512
_SHORT_HEADER_BYTES: Final = 2
"""So few received bytes that begin with so short a header (`*9`) are usually one command, or a few."""

_ARRAY: Final = 0x2A  # *
_BULK: Final = 0x24  # $
_ZERO: Final = 0x30
_CR: Final = 0x0D
_LF: Final = 0x0A

_CANONICAL_INTEGER: Final = re.compile(rb"-?[1-9][0-9]{0,18}|0")
_INT64_MIN: Final = -(1 << 63)

# One argument of an inline command: plain bytes, and then an optional quoted part, which ends the argument.
_INLINE_ARGUMENT: Final = re.compile(
    rb"""
    \s*+ ([^ \n\r\t"']*+)
    (?: "((?:\\.|[^"\\])*+)" (?=\s|\Z) | '((?:\\'|[^'])*+)' (?=\s|\Z) | (?=[ \n\r\t]|\Z) )
    """,
    re.DOTALL | re.VERBOSE,
)
_NOTHING: Final = re.compile(rb"(?:\*0\r\n|\*-1\r\n|\r?\n)*+")
"""Empty arrays, null arrays and empty lines. They contain no command, but a client may send megabytes of
them."""

_NOTHING_BYTES_A_STEP: Final = 128
"""Number of such bytes that are skipped in the time of one step."""

_INLINE_ESCAPE: Final = re.compile(rb"\\(x[0-9a-fA-F]{2}|.)", re.DOTALL)
_ESCAPED_LETTERS: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}

_HTTP_NAMES: Final = (b"post", b"host:")


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestLimits:
    """Limits for the requests of a client. Before the client has authenticated, lower limits apply."""

    arguments_max: int
    """Maximum number of arguments in one command, including its name."""

    bulk_bytes_max: int
    """Maximum size of one argument."""

    inline_bytes_max: int
    """Maximum length of an inline command."""

    header_bytes_max: int
    """Maximum length of a header, which is a type byte and a number."""

    authenticated: bool = True
    """False: error texts say that the limit is for unauthenticated clients."""


@dataclass(frozen=True, slots=True)
class ProtocolViolation:
    """Why a connection must be closed: the client has sent an invalid request."""

    text: str
    """For the log."""

    reply: ReplyError | None
    """Sent before the connection is closed. None: send nothing, because the client may be an attacker."""


class RequestParser:
    """Parses the requests of one connection.

    `limits` may be replaced between two calls. When `error` is set, the parser ignores all further input.
    """

    __slots__ = (
        "_arguments",
        "_buffer",
        "_bulk_length",
        "_missing",
        "_position",
        "_taken",
        "error",
        "limits",
        "steps",
    )

    def __init__(self, limits: RequestLimits) -> None:
        self.limits = limits
        self.error: ProtocolViolation | None = None
        self.steps = 0
        """Work so far. One step is the work for a small command."""
        self._buffer = bytearray()
        self._position = 0  # The buffer is parsed up to here.
        self._arguments: list[bytes] = []  # Arguments of the current command.
        self._missing = 0  # Number of its arguments that have not arrived. 0: no current command.
        self._bulk_length = -1  # Length of the next argument. -1: its header has not arrived.
        self._taken = 0  # Bytes of the current command that are no longer in the buffer.

    @property
    def pending_bytes(self) -> int:
        """Size of the incomplete command."""
        return len(self._buffer) + self._taken

    @property
    def missing_bytes(self) -> int:
        """Bytes that the current argument still lacks, which the parser only copies; 0 between two."""
        if self._bulk_length < 0:
            return 0
        return max(0, self._bulk_length + 2 - len(self._buffer))

    def feed(self, data: bytes) -> list[list[bytes]]:
        """Parse received bytes, and return all commands that are complete now.

        A command is never empty. If a request is invalid, the commands before it are returned, and `error` is
        set. This method does not raise.
        """
        if self.error is not None:
            return []
        if not self._buffer and not self._missing:
            return self._feed_from_boundary(data)
        command, rest = self.feed_one(data)
        # The fast parser can usually handle the bytes after a large value.
        return [] if command is None else [command, *self._feed_from_boundary(rest)]

    def feed_one(self, data: bytes) -> tuple[list[bytes] | None, bytes]:
        """Parse received bytes. Return the first complete command, and the bytes after it.

        The caller must pass these bytes again, and may replace `limits` before. If no command is complete,
        this method keeps all bytes and returns none. `error` may be set. This method does not raise.
        """
        if self.error is not None:
            return None, b""
        self._buffer += data
        command = self._next_command()
        if command is None:
            self._drop_parsed()
            return None, b""
        rest = bytes(memoryview(self._buffer)[self._position :])
        self._buffer = bytearray()
        self._position = 0
        return command, rest

    def clear(self) -> None:
        """Free the incomplete command."""
        self._buffer, self._arguments = bytearray(), []
        self._position = self._missing = self._taken = 0
        self._bulk_length = -1

    def _feed_from_boundary(self, data: bytes) -> list[list[bytes]]:
        """Parse bytes that start with a new command. The buffer must be empty."""
        commands, rest = self._split(data)
        if not rest:
            return commands
        self._buffer += rest
        while (command := self._next_command()) is not None:
            commands.append(command)
        self._drop_parsed()
        return commands

    def _split(self, data: bytes) -> tuple[list[list[bytes]], bytes]:
        """The fast parser. Return the complete commands at the start of `data`, and the other bytes."""
        limits = self.limits
        self.steps += 1
        if (
            not data.startswith(b"*")
            or len(data) > limits.bulk_bytes_max
            or limits.arguments_max < _SPLIT_ARGUMENTS_MAX
        ):
            return [], data
        size = len(data)
        # Without another line end near the last one, this is one command with a large value.
        is_large = size >= _LARGE_BYTES and data.rfind(b"\r\n", size - _LARGE_BYTES // 2, size - 2) < 0
        if is_large or (size <= _SHORT_BYTES and _ends_line(data, _SHORT_HEADER_BYTES)):
            few = _split_few(data)
            if few is not None:
                for command in few:
                    self.steps += 2 * (len(command) + 1) // _PARTS_A_STEP
                return few, b""
        parts = data.split(b"\r\n")
        self.steps += len(parts) // _PARTS_A_STEP
        rest = parts.pop()  # The bytes after the last line end: an incomplete line, or nothing.
        if not parts:
            return [], data
        header = parts[0]
        lines = _PARTS_BY_HEADER.get(header, 0)
        if lines == len(parts):
            values = parts[2::2]
            return ([values], rest) if _lengths_agree(parts[1::2], values) else ([], data)
        # In nearly every pipeline, all commands have the same number of arguments. This needs no loop in
        # Python.
        if lines and parts[::lines].count(header) * lines == len(parts):
            del parts[::lines]
            values = parts[1::2]
            if not _lengths_agree(parts[::2], values):
                return [], data
            count = lines // 2
            return [values[at : at + count] for at in range(0, len(values), count)], rest
        commands, taken = _split_mixed(parts)
        return commands, b"\r\n".join([*parts[taken:], rest])

    def _next_command(self) -> list[bytes] | None:
        """Take one command from the buffer; None if it is incomplete, or invalid (see `error`)."""
        while not self._missing:
            self.steps += 1
            if self._position == len(self._buffer):
                return None
            if self._buffer[self._position] != _ARRAY:
                args = self._take_inline()
                if args is None or args:
                    return args
                self._skip_nothing()
                continue
            start = self._position
            count = self._take_count()
            if count is None:
                return None
            if count <= 0:
                self._skip_nothing()
                continue
            self._missing = count
            self._taken = self._position - start
        return self._take_arguments()

    def _skip_nothing(self) -> None:
        """Skip empty lines and arrays. A regular expression is far faster than a loop."""
        found = _NOTHING.match(self._buffer, self._position)
        assert found is not None, "the expression also matches an empty text"
        self.steps += (found.end() - self._position) // _NOTHING_BYTES_A_STEP
        self._position = found.end()

    def _take_count(self) -> int | None:
        header = self._take_header("too big mbulk count string")
        if header is None:
            return None
        count = _canonical_integer(header[1:])
        if count is None or count > self.limits.arguments_max:
            known = count is None or self.limits.authenticated
            self._refuse("invalid multibulk length" if known else "unauthenticated multibulk length")
            return None
        return count

    def _take_arguments(self) -> list[bytes] | None:
        buffer = self._buffer
        start = self._position
        while self._missing:
            if self._bulk_length < 0:
                length = self._take_bulk_length()
                if length is None:
                    break
                self._bulk_length = length
            begin = self._position
            end = begin + self._bulk_length
            if len(buffer) < end + 2:
                break
            self._arguments.append(memoryview(buffer)[begin:end].tobytes())
            self._position = end + 2
            self._bulk_length = -1
            self._missing -= 1
            self.steps += 1
        self._taken += self._position - start
        if self._missing:
            return None
        self._taken = 0
        arguments, self._arguments = self._arguments, []
        return arguments

    def _take_bulk_length(self) -> int | None:
        header = self._take_header("too big bulk count string")
        if header is None:
            return None
        length = _length_by_header(header)
        if 0 <= length <= self.limits.bulk_bytes_max:
            return length
        if header[:1] != b"$":
            got = (header[:1] or b"\r").decode("utf-8", "surrogateescape")
            self._refuse(f"expected '$', got '{got}'")
        elif length < 0 or self.limits.authenticated:
            self._refuse("invalid bulk length")
        else:
            self._refuse("unauthenticated bulk length")
        return None

    def _take_header(self, too_big: str) -> bytes | None:
        """Return the next header without its line end. Return None if it is not complete, or too long."""
        start = self._position
        limit = start + self.limits.header_bytes_max
        end = self._buffer.find(b"\r", start, limit + 1)
        if end < 0:
            if len(self._buffer) > limit:
                self._refuse(too_big)
            return None
        if len(self._buffer) < end + 2:
            return None
        self._position = end + 2
        return bytes(self._buffer[start:end])

    def _take_inline(self) -> list[bytes] | None:
        start = self._position
        limit = start + self.limits.inline_bytes_max
        end = self._buffer.find(b"\n", start, limit + 1)
        if end < 0:
            if len(self._buffer) > limit:
                self._refuse("too big inline request")
            return None
        self._position = end + 1
        args = split_inline(bytes(self._buffer[start:end]).removesuffix(b"\r"))
        if args is None:
            self._refuse("unbalanced quotes in request")
            return None
        if args and args[0].lower() in _HTTP_NAMES:
            # An attacker may make a browser send an HTTP request with commands in it to this port.
            self.error = ProtocolViolation("Possible SECURITY ATTACK detected: HTTP on the client port", None)
            return None
        return args

    def _refuse(self, text: str) -> None:
        violation = f"Protocol error: {text}"
        self.error = ProtocolViolation(violation, ReplyError("ERR", violation))

    def _drop_parsed(self) -> None:
        if self.error is not None:
            self._buffer = bytearray()
            self._arguments = []
            self._taken = 0
        else:
            del self._buffer[: self._position]
        self._position = 0


def split_inline(line: bytes) -> list[bytes] | None:
    """Return the arguments of an inline command, or None if a quote is missing.

    An argument may end with a quoted part: "..." with the escapes \\n \\r \\t \\b \\a \\xHH, or '...' with
    \\' only. After the closing quote there must be white space.
    """
    args: list[bytes] = []
    position = 0
    length = len(line.rstrip())
    while position < length:
        match = _INLINE_ARGUMENT.match(line, position)
        if match is None:
            return None
        plain, double, single = match.groups()
        if double is not None:
            plain += _INLINE_ESCAPE.sub(_unescaped, double)
        elif single is not None:
            plain += single.replace(b"\\'", b"'")
        args.append(plain)
        position = match.end()
    return args


def _split_few(data: bytes) -> list[list[bytes]] | None:
    """Return the commands if `data` has only whole ones, or None. No value is searched for line ends."""
    commands: list[list[bytes]] = []
    start: i64 = 0
    while start < len(data):
        count, start = _header_at(data, start, _ARRAY)
        if not 0 < count <= _SPLIT_ARGUMENTS_MAX:
            return None
        values: list[bytes] = []
        for _ in range(count):
            length, start = _header_at(data, start, _BULK)
            end = start + length
            if length < 0 or end + 2 > len(data):
                return None
            values.append(data[start:end])
            start = end + 2
        commands.append(values)
    return commands


def _header_at(data: bytes, start: i64, kind: i64) -> tuple[i64, i64]:
    """Return the number in a header, and the position behind the header. -1: anything is unusual."""
    size: i64 = len(data)
    if start >= size or data[start] != kind:
        return -1, start
    number: i64 = 0
    end = start + 1
    while end < size:
        digit: i64 = data[end] - _ZERO
        if not 0 <= digit <= 9:
            break
        number, end = 10 * number + digit, end + 1
        if not 0 < number < size:  # No digit may follow a leading zero.
            break
    if end == start + 1 or not _ends_line(data, end):
        return -1, start
    return number, end + 2


def _ends_line(data: bytes, position: i64) -> bool:
    return position + 1 < len(data) and data[position] == _CR and data[position + 1] == _LF


def _split_mixed(parts: list[bytes]) -> tuple[list[list[bytes]], int]:
    """Return the complete commands at the start of `parts`, and the number of their lines.

    Returns no commands if anything is unusual.
    """
    commands = []
    bulks: list[bytes] = []  # Header, value, header, value, ...
    start = 0
    while start < len(parts):
        header = parts[start]
        lines = _PARTS_BY_HEADER.get(header, 0)
        end = start + lines
        if not lines:
            return [], 0
        if end > len(parts):
            break
        if parts[end : end + 1] == [header]:  # Between MULTI and EXEC, many commands may be as long.
            column = parts[start : start + _UNIFORM_MAX * lines : lines]
            uniform = min(column.count(header), (len(parts) - start) // lines)
            if column[:uniform].count(header) == uniform:
                end = start + uniform * lines
                block = parts[start:end]
                del block[::lines]
                bulks += block
                values = block[1::2]
                count = lines // 2
                commands += [values[at : at + count] for at in range(0, len(values), count)]
                start = end
                continue
        command = parts[start + 1 : end]
        bulks += command
        commands.append(command[1::2])
        start = end
    if not _lengths_agree(bulks[::2], bulks[1::2]):
        return [], 0
    return commands, start


def _lengths_agree(headers: list[bytes], values: list[bytes]) -> bool:
    # If a value contains a line end, all later parts are in the wrong place, and the lengths differ. The
    # exact parser must handle this case.
    if len(values) <= _FEW:
        for place, value in enumerate(values):
            length = len(value)
            if headers[place] != (_HEADERS[length] if length < _KNOWN else b"$%d" % length):
                return False
        return True
    expected = list(map(_header_by_length, map(len, values)))
    return expected == headers or (
        None in expected and list(map(_length_by_header, headers)) == list(map(len, values))
    )


def _unescaped(match: re.Match[bytes]) -> bytes:
    escaped: bytes = match[1]
    if len(escaped) == 3:
        return bytes.fromhex(escaped[1:].decode("ascii"))
    return _ESCAPED_LETTERS.get(escaped, escaped)


def _canonical_integer(digits: bytes) -> int | None:
    """Return a 64-bit integer, or None if the digits are invalid or have an unusual form, such as 007."""
    if not _CANONICAL_INTEGER.fullmatch(digits):
        return None
    value = int(digits)
    return value if value >= _INT64_MIN else None


class _LengthByHeader(dict[bytes, int]):
    """Maps `$5` to 5. Other lengths are computed and not stored, because clients choose them."""

    def __missing__(self, header: bytes) -> int:
        length = _canonical_integer(header[1:]) if header.startswith(b"$") else None
        return -1 if length is None else length


_FEW: Final = 8
"""With so few values, a plain loop is faster."""

_UNIFORM_MAX: Final = 16
"""The most uniform commands that are taken at once from a mixed pipeline."""

_PARTS_BY_HEADER: Final = {b"*%d" % count: 2 * count + 1 for count in range(1, _SPLIT_ARGUMENTS_MAX + 1)}
_KNOWN: Final = 1024
_HEADERS: Final = [b"$%d" % length for length in range(_KNOWN)]
_header_by_length: Final = dict(enumerate(_HEADERS)).get
_length_by_header: Final = _LengthByHeader(zip(_HEADERS, range(len(_HEADERS)), strict=True)).__getitem__
