"""Text from clients and peers cannot forge a line of the log, or control a terminal."""

import logging
import re
from typing import Any, Final

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.logs import LINES, LineFormat, printable

FORGED: Final = "x\x1b[31m\r\n2026-01-01T00:00:00.000Z CRITICAL respraft.server forged"
SHOWN: Final = r"x\x1b[31m\r\n2026-01-01T00:00:00.000Z CRITICAL respraft.server forged"


def lines_of(message: str, *args: object, name: str = "respraft.scripts", **more: Any) -> list[str]:
    record = logging.makeLogRecord(
        {"name": name, "levelname": "WARNING", "msg": message, "args": args, "created": 1.5, "msecs": 500.0}
        | more
    )
    return LineFormat().format(record).splitlines()


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("Größe 大 \\n 'a'", "Größe 大 \\n 'a'"),
        ("a\tb\0\x7f", r"a\tb\x00\x7f"),
        ("ä\x85\x9b\u2028\u202e\ud800\U000e0001", r"ä\u0085\u009b\u2028\u202e\ud800\U000e0001"),
        (b"\xc3\xa4\xff\x9b", r"ä\xff\x9b"),
    ],
    ids=["text", "controls", "unicode", "bytes"],
)
def test_only_what_is_no_text_is_escaped(text: str | bytes, shown: str) -> None:
    assert printable(text) == shown


@given(st.binary() | st.text(st.characters()))
def test_any_input_becomes_one_printable_line(text: str | bytes) -> None:
    shown = printable(text)
    assert shown.isprintable()
    assert printable(shown.encode()) == shown


def test_a_message_is_one_line() -> None:
    line = f"1970-01-01T00:00:01.500Z WARNING respraft.scripts {SHOWN}"
    assert lines_of("%s", FORGED) == lines_of(FORGED) == [line]


def test_further_lines_are_indented() -> None:
    assert lines_of("stack", **{LINES: "one\n  two\x1b"})[1:] == ["    one", r"      two\x1b"]
    assert lines_of("Fatal error\nprotocol: x", name="asyncio")[1:] == ["    protocol: x"]


def test_a_traceback_is_readable_and_the_text_of_its_error_is_one_line() -> None:
    with pytest.raises(KeyError) as caught:
        raise KeyError(1) from ValueError(FORGED)
    _first, *rest = lines_of("failed", exc_info=(caught.type, caught.value, caught.tb))
    assert rest[0] == f"    ValueError: {SHOWN}"
    assert rest[2] == "    Traceback (most recent call last):"
    assert re.match(r' {6}File ".*test_logs.py", line \d+', rest[3])
    assert rest[-1] == "    KeyError: 1"
