"""Reads append-only files (AOF).

    file       [an RDB file] | commands in RESP, and comments that begin with #
    manifest   a line for each file of a directory: file NAME seq NUMBER type b, i or h

Redis 7 has a base file (b), and incremental files (i) in their order. History files (h) are obsolete.
A name has the quotes and escapes of an inline command.
"""

import os
from collections.abc import Iterator
from typing import BinaryIO, Final

from respraft.rdb.primitives import VALUE_BYTES_MAX, BadFile, BadValue
from respraft.resp.requests import split_inline

LINE_BYTES_MAX: Final = 1024
MANIFEST_BYTES_MAX: Final = 1 << 20

_LENGTHS: Final = {b"$%d\r\n" % length: length for length in range(256)}
"""The usual lines in front of an argument."""

_REPAIR: Final = "`redis-check-aof --fix` cuts off an incomplete end"


class Truncated(BadFile):
    """A file ends in a command or a transaction, as after a crash."""

    def __init__(self, offset: int, reason: str, whole_bytes: int) -> None:
        super().__init__(offset, f"{reason}. {_REPAIR}")
        self.whole_bytes: Final = whole_bytes
        """The size of what comes before that."""


def read_commands(file: BinaryIO, size: int) -> Iterator[list[bytes]]:
    """Yield the commands from the position of a file up to `size`. Raises BadFile."""
    at, multi_at = file.tell(), None
    while at < size and (line := file.readline(LINE_BYTES_MAX)):
        if not (line.startswith(b"#") and line.endswith(b"\n")):
            try:
                args = [_argument(file, size) for _ in range(_number(line, b"*", least=1))]
            except EOFError:
                whole_bytes = at if multi_at is None else multi_at
                raise Truncated(at, "it ends too early, in a command", whole_bytes) from None
            except BadValue as error:
                raise BadFile(at, str(error)) from None
            if len(args) == 1 and args[0].upper() in (b"MULTI", b"EXEC"):
                multi_at = at if args[0].upper() == b"MULTI" else None
            yield args
        at = file.tell()
    if multi_at is not None:
        raise Truncated(multi_at, "it ends in a transaction", multi_at)


def files_of_manifest(text: bytes) -> list[str]:
    """Return the names of the files, in the order in which Redis loads them. Raises BadValue."""
    names: dict[str, list[str]] = {"b": [], "i": [], "h": []}
    for number, line in enumerate(text.split(b"\n"), 1):
        if not line.strip() or line.startswith(b"#"):
            continue
        try:
            words = [os.fsdecode(word) for word in split_inline(line.strip()) or ()]
            fields = dict(zip(map(str.lower, words[::2]), words[1::2], strict=True))
            names[fields["type"]].append(fields["file"])
        except ValueError, KeyError:
            raise BadValue(f"line {number} of the manifest is damaged") from None
        if "/" in fields["file"] or "\0" in fields["file"]:
            raise BadValue(f"line {number} of the manifest names no file of its directory")
    if len(names["b"]) > 1 or not names["b"] + names["i"] or len(text) > MANIFEST_BYTES_MAX:
        raise BadValue("the manifest is damaged: it must name some files, and at most one base file")
    return names["b"] + names["i"]


def _argument(file: BinaryIO, size: int) -> bytes:
    line = file.readline(LINE_BYTES_MAX)
    length = _LENGTHS.get(line) or _number(line, b"$", least=0)
    if length > VALUE_BYTES_MAX:
        raise BadValue("an argument is too long")
    if length > LINE_BYTES_MAX and length > size - file.tell():
        raise EOFError
    argument, end = file.read(length), file.read(2)
    if end != b"\r\n":
        raise EOFError if len(end) < 2 else BadValue("an argument has another length than it says")
    return argument


def _number(line: bytes, mark: bytes, *, least: int) -> int:
    if line[:1] == mark and line[-2:] == b"\r\n" and line[1:-2].isdigit() and int(line[1:-2]) >= least:
        return int(line[1:-2])
    if line[:1] in (mark, b"#", b"") and not line.endswith(b"\n") and len(line) < LINE_BYTES_MAX:
        raise EOFError
    raise BadValue("it has bytes that are no command")
