"""Divides text into words and tags. Stored rows depend on it, so nothing here follows Unicode's version."""

import re
from collections.abc import Iterator
from typing import Final

WORD: Final = rb"(?:[\w\x80-\xff]|\\[^\0])[\w\x80-\xff]*(?:\\[^\0][\w\x80-\xff]*)*"
"""ASCII punctuation and white space end a word, unless a backslash is in front."""

STOP_WORDS: Final = (
    b"a an and are as at be but by for if in into is it no not of on or such that the their then there these "
    b"they this to was will with"
).split()
"""The default of Redis."""

LOWER_CASE: Final = {
    code: lower
    for code in (*range(0x41, 0x557), *range(0x1E00, 0x2000))
    if len(lower := chr(code).lower()) == 1 and lower != chr(code)
}
"""Latin, Greek, Cyrillic and Armenian. Unicode never changes a pair of cases, and a test pins these."""

PIECE_BYTES: Final = 32 << 10
"""So much of a text is divided at once. Short terms take fifty times their size while they are joined."""

_WORD: Final = re.compile(WORD)
_ESCAPE: Final = re.compile(rb"\\(.)", re.DOTALL)
_ESCAPED_PUNCTUATION: Final = re.compile(rb"\\([\s!-/:-@\[-`{-~])")


def folded(text: bytes) -> bytes:
    """Return a text in lower case. Bytes that are not UTF-8 stay."""
    if text.isascii():
        return text.lower()
    return text.decode("utf-8", "surrogateescape").translate(LOWER_CASE).encode("utf-8", "surrogateescape")


def unescaped(text: bytes) -> bytes:
    """Return a text without the backslashes in front of its characters."""
    return b"".join(_ESCAPE.split(text))


def with_plain_punctuation(text: bytes) -> bytes:
    """Return a text without the backslashes in front of punctuation and white space."""
    return b"".join(_ESCAPED_PUNCTUATION.split(text))


def is_within(word: str, other: str, edits: int) -> bool:
    """Tell whether the Levenshtein distance of two words is at most `edits`."""
    if abs(len(word) - len(other)) > edits:
        return False
    row = list(range(len(other) + 1))
    for place, letter in enumerate(word, 1):
        above, row = row, [place]
        for column, wanted in enumerate(other):
            row.append(min(above[column] + (letter != wanted), above[column + 1] + 1, row[column] + 1))
        if min(row) > edits:
            return False
    return row[-1] <= edits


def words_in(text: bytes) -> list[bytes]:
    """Return the words of a text, in lower case."""
    words = _WORD.findall(folded(text))
    return unescaped(b"\0".join(words)).split(b"\0") if words and text.find(b"\\") >= 0 else words


def joined_words(text: bytes) -> bytes:
    """Return `words_in` a text of any length, with a NUL between them."""
    if len(text) <= PIECE_BYTES:
        return b"\0".join(words_in(text))
    text, joined, start = folded(text) + b"\0", bytearray(b"\0"), 0
    while piece := text[start : start + PIECE_BYTES]:
        if (len(piece) - len(piece.rstrip(b"\\"))) % 2:  # It ends within an escape.
            piece = text[start : start + PIECE_BYTES + 1]
        start += len(piece)
        # With a letter at each end, the result has a NUL there unless a word reaches that end.
        part = unescaped(b"\0".join(_WORD.findall(b"x%bx" % piece)))[1:-1]
        joined += part if joined[-1] else part.removeprefix(b"\0")
    return bytes(memoryview(joined)[1:-1])


def split(text: bytes, separator: bytes) -> Iterator[list[bytes]]:
    """Yield `text.split(separator)` in pieces. The separator is one byte."""
    start = 0
    while (end := text.find(separator, start + PIECE_BYTES)) >= 0:
        yield text[start:end].split(separator)
        start = end + 1
    yield text[start:].split(separator)


def as_term(text: bytes, *, keeps_case: bool) -> bytes:
    """Return a tag or a word as an index has it. NUL separates terms, so it gets its two-byte form."""
    return (text if keeps_case else folded(text)).replace(b"\0", b"\xc0\x80")
