"""Decode text files as editors and shells save them: with a BOM, in UTF-16, and with any line ends."""

import codecs
import contextlib
from collections.abc import Iterator
from typing import Final, NamedTuple

_BOM: Final = "\ufeff"

_MARKS: Final = (  # That of UTF-32 begins like that of UTF-16.
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


class Form(NamedTuple):
    """How a file was saved."""

    encoding: str
    bom: str
    line_end: str

    def encode(self, text: str) -> bytes:
        """Return the content of a file of this form."""
        return (self.bom + text.replace("\n", self.line_end)).encode(self.encoding)


def decode(content: bytes) -> tuple[str, Form]:
    """Return the text of a file, without a BOM and with LF, and its form. Raises UnicodeDecodeError."""
    encoding = _encoding(content)
    text = content.decode(encoding)
    line_end = next((each for each in ("\r\n", "\n", "\r") if each in text), "\n")
    form = Form(encoding, _BOM if text.startswith(_BOM) else "", line_end)
    return text.lstrip(_BOM).replace("\r\n", "\n").replace("\r", "\n"), form


def _encoding(content: bytes) -> str:
    for mark, encoding in _MARKS:
        if content.startswith(mark):
            return encoding
    # Without a BOM, UTF-16 shows in a first character that is ASCII.
    if len(content) % 2 == 0 and content[:2].count(0) == 1:
        return "utf-16-le" if content[0] else "utf-16-be"
    return "utf-8"


def lines_of(content: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the lines that are neither blank nor comments, with their numbers."""
    with contextlib.suppress(UnicodeDecodeError):  # Redis takes any bytes, such as a comment in Latin-1.
        content = decode(content)[0].encode()
    for number, saved in enumerate(content.removesuffix(b"\x1a").splitlines(), 1):
        line = saved.removeprefix(codecs.BOM_UTF8).strip()
        if line and not line.startswith(b"#"):
            yield number, line
