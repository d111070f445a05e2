"""Reads the arguments of FT.* commands, and refuses by name what respraft does not have."""

import re
from typing import Final

from respraft.resp.errors import ReplyError, quoted

SHOWN_BYTES: Final = 100

_LACKING: Final = {
    name: what
    for what, names in {
        "stemming": b"LANGUAGE LANGUAGE_FIELD EXPANDER",
        "scores": b"WITHSCORES SCORER EXPLAINSCORE SCORE_FIELD $WEIGHT ~",
        "geographic search": b"GEO GEOSHAPE GEOFILTER",
        "phonetic or fuzzy matching": b"PHONETIC $PHONETIC %",
        "matching by proximity": b"SLOP INORDER $SLOP $INORDER",
        "highlighting": b"HIGHLIGHT SUMMARIZE",
        "payloads": b"PAYLOAD PAYLOAD_FIELD WITHPAYLOADS",
        "temporary indexes": b"TEMPORARY",
        "expressions": b"FILTER",
        "wildcards within a term": b"W'",
        "other form of replies": b"FORMAT WITHSORTKEYS",
    }.items()
    for name in names.split()
}

_STILL_LACKING: Final = {
    **_LACKING,
    **dict.fromkeys((b"LANGUAGE", b"LANGUAGE_FIELD", b"EXPANDER"), "stemming other than English"),
    **dict.fromkeys((b"EXPLAINSCORE", b"SCORE_FIELD"), "explanations of scores, and no score fields"),
    **dict.fromkeys((b"PHONETIC", b"$PHONETIC"), "phonetic matching"),
    b"GEOSHAPE": "shapes, but only points",
    b"FILTER": "filters in the definition of an index",
    b"WITHCURSOR": "cursors for this command",
}
"""From feature level 5 on."""

_NUMBER: Final = re.compile(
    rb"[+-]?(?:(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:e[+-]?[0-9]+)?|inf(?:inity)?)", re.I
)
NUMBER_BYTES_MAX: Final = 400


def shown(text: bytes) -> str:
    """Return the beginning of a client's text, for an error."""
    return quoted(text[:SHOWN_BYTES])


def unknown(word: bytes, *, is_whole: bool = True) -> ReplyError:
    """Return the error for an option. `is_whole`: `Compat.whole_search`."""
    what = (_STILL_LACKING if is_whole else _LACKING).get(word.upper())
    if what is None:
        return ReplyError("ERR", f"Unknown argument `{shown(word)}`")
    return ReplyError(
        "ERR", f"{shown(word)} is refused: respraft has no {what}. See docs/search.md of the project"
    )


def as_number(text: bytes) -> float | None:
    """Return a decimal number or an infinity; None for any other text."""
    return float(text) if len(text) <= NUMBER_BYTES_MAX and _NUMBER.fullmatch(text) else None


def as_count(text: bytes, what: str) -> int:
    """Return a number that is not negative."""
    if not text.isdigit() or len(text) > 18:
        raise ReplyError("ERR", f"Bad arguments for {what}: `{shown(text)}` is no count")
    return int(text)


class Arguments:
    """Each method takes the next ones, and raises ReplyError if they are wrong or missing."""

    def __init__(self, args: list[bytes]) -> None:
        self._args = args
        self._at = 0

    def __bool__(self) -> bool:
        return self._at < len(self._args)

    def take(self, what: str) -> bytes:
        if not self:
            raise ReplyError("ERR", f"Bad arguments for {what}: an argument is missing")
        self._at += 1
        return self._args[self._at - 1]

    def one_of(self, *words: bytes) -> bytes:
        """Take the next argument if it is one of these, and return it in upper case. Otherwise b""."""
        word = self._args[self._at][:SHOWN_BYTES].upper() if self else b""
        self._at += word in words
        return word if word in words else b""

    def count(self, what: str) -> int:
        return as_count(self.take(what), what)

    def number(self, what: str) -> float:
        text = self.take(what)
        number = as_number(text)
        if number is None:
            raise ReplyError("ERR", f"Bad arguments for {what}: `{shown(text)}` is no number")
        return number

    def language(self) -> None:
        """Take the argument of LANGUAGE."""
        if self.take("LANGUAGE").lower() != b"english":
            raise unknown(b"LANGUAGE")

    def counted(self, what: str) -> list[bytes]:
        """Take a count, and so many arguments."""
        count = self.count(what)
        if self._at + count > len(self._args):
            raise ReplyError("ERR", f"Bad arguments for {what}: fewer than {count} arguments follow")
        self._at += count
        return self._args[self._at - count : self._at]
