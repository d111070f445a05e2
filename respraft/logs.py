"""The form of log lines, and text that is safe to show.

Only a record begins at the start of a line, and it has no control characters. Line breaks in its message are
escaped, because clients and peers choose parts of it. A traceback follows on indented lines. So does other
text of several lines, if the caller passes it as `extra={LINES: text}`.
"""

import logging
import re
import sys
import time
import traceback
from collections.abc import Iterator
from typing import Final

from respraft import output_buffer

LINES: Final = "lines"

_INDENT: Final = "\n    "
_NOT_ASCII_TEXT: Final = re.compile(r"[^ -~]")
_ESCAPES: Final = {"\n": r"\n", "\r": r"\r", "\t": r"\t"}
_RAW_BYTES: Final = range(0xDC80, 0xDD00)
"""The characters that stand for bytes that are not UTF-8 (`surrogateescape`)."""


def printable(text: str | bytes) -> str:
    r"""Return text as one line that cannot control a terminal, and that UTF-8 can encode.

    Control characters, invisible characters and bytes that are not UTF-8 become escapes, such as `\n`, `\x1b`
    and `\u202e`. All else stays, also backslashes, so a second call changes nothing.
    """
    if isinstance(text, bytes):
        text = text.decode("utf-8", "surrogateescape")
    return text if text.isprintable() else _NOT_ASCII_TEXT.sub(_escaped, text)


def _escaped(found: re.Match[str]) -> str:
    character, code = found[0], ord(found[0])
    if character.isprintable():
        return character
    if code < 0x80 or code in _RAW_BYTES:
        return _ESCAPES.get(character, f"\\x{code & 0xFF:02x}")
    return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"


class LineFormat(logging.Formatter):
    """Writes the UTC time, the level, the source and the message."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the lines of a record."""
        second = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        start = f"{second}.{int(record.msecs):03d}Z {record.levelname} {record.name} "
        return start + _INDENT.join(map(printable, _lines_of(record)))


def _lines_of(record: logging.LogRecord) -> Iterator[str]:
    if record.name == "asyncio":  # It reports an error in several lines.
        yield from record.getMessage().split("\n")
    else:
        yield record.getMessage()
    if lines := getattr(record, LINES, ""):
        yield from lines.split("\n")
    if record.exc_info and record.exc_info[1] is not None:
        for part in traceback.format_exception(record.exc_info[1]):
            # The part with the text of an exception begins with its type, and stays one line.
            yield from part.strip("\n").split("\n") if part[:1].isspace() else [part.removesuffix("\n")]


def buffer_output() -> None:
    """From now on, neither stdout nor stderr can block this process. The library must not call this."""
    output_buffer.install(_dropped_notice)


def _dropped_notice(count: int) -> str:
    text = (
        f"dropped {plural(count, 'line')} here, because this output was blocked or could not be written. "
        "Check the program or the disk that receives it"
    )
    return LineFormat().format(logging.LogRecord("respraft.output", logging.WARNING, "", 0, text, None, None))


def log_to_stderr(level: int = logging.INFO) -> None:
    """Write the log to stderr, unless this process has a log already."""
    buffer_output()
    root = logging.getLogger()
    if not root.hasHandlers():
        stream = logging.StreamHandler(sys.stderr)
        stream.setFormatter(LineFormat())
        root.addHandler(stream)
        root.setLevel(level)


def plural(count: int, noun: str) -> str:
    """Return "1 key" or "2 keys"."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def repeatable(kind: str, events_max: int = 1) -> dict[str, object]:
    """Return the `extra` of a line that clients can cause at will, each time with another text.

    The log gets each line. RAFT.EVENTS and the status page keep the last `events_max` of a kind, and count
    the others.
    """
    return {"about": kind, "events_max": events_max}
