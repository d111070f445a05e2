"""What Python does for the bulk codecs (`lua/sandbox/bulk.lua`): escapes, numbers, and joining.

Lua is slow at these. The results and the charges depend on the input alone.
"""

import re
from collections.abc import Callable
from json.decoder import scanstring  # type: ignore[attr-defined]
from typing import Any, Final

from respraft.lua.strings import Strings

QUOTE_MARK: Final = b"\xff"
NUMBER_MARK: Final = b"\xfe"
"""These stand for a quote and for a number in a template (`lua/libraries/json_encode_bulk.lua`)."""

QUOTE: Final = b"\x7f"
"""Stands for a quote in JSON whose strings are unescaped already. Hardly any text has this character."""

BYTES_PER_UNIT: Final = 128
ESCAPES_PER_UNIT: Final = 8
UNESCAPED_BYTES_PER_UNIT: Final = 48

UNESCAPE_COPIES: Final = 6
"""So many times the size of its text is what `_unescape` may allocate."""

MEMORY_PER_BYTE: Final = 12
"""About what a script needs for each byte of a document with small values, if it encodes them again."""

_NO_MEMORY: Final = b"memory", b"stop"

_BACKSLASH: Final = ord("\\")
_ESCAPES: Final = {
    **{code: b"\\u%04x" % code for code in (*range(32), 127)},
    **{code: b"\\%c" % letter for code, letter in zip(b'"/\\\b\f\n\r\t', b'"/\\bfnrt', strict=True)},
}
_ESCAPE_BYTES_MAX: Final = 6
_NUMBER_BYTES_MAX: Final = 21
_PLAIN: Final = bytes(code for code in range(256) if code not in _ESCAPES)
_NEITHER_QUOTE_NOR_BACKSLASH: Final = bytes(code for code in range(256) if code not in b'"\\')
_AS_ONE_STRING: Final = bytes.maketrans(b'"\0' + QUOTE, QUOTE + b'\\"')
_MARKS_AS_QUOTES: Final = bytes.maketrans(QUOTE_MARK, b'"')
_BACKSLASHES_IN_STRINGS: Final = re.compile(rb'(?:"\\++")*+')


def _unescape(text: bytes) -> bytes | None:
    """Return JSON in which QUOTE encloses each string, and strings have the bytes that they stand for.

    Return None if an escape is wrong or outside of a string, or if the text is too unusual.
    The text must have no zero byte.
    """
    if QUOTE in text:
        return None
    # Behind this, each backslash begins an escape, and each quote begins or ends a string.
    text = text.replace(b"\\\\", b"\\\0").replace(b'\\"', b"\\" + QUOTE)
    outline = text.translate(None, _NEITHER_QUOTE_NOR_BACKSLASH).replace(b'""', b"")
    if not _BACKSLASHES_IN_STRINGS.fullmatch(outline) or b"\\u007f" in text or b"\\u007F" in text:
        return None
    encoding = "utf-8" if b"\\u" in text else "latin-1"
    try:
        # The whole text is read as one string.
        string: str = scanstring((text.translate(_AS_ONE_STRING) + b'"').decode(encoding), 0, False)[0]
        return string.encode(encoding)
    except ValueError:
        return None


def _escape(text: bytes, special: bytes) -> tuple[bytes, int]:
    """Return a text with escapes for JSON, and the cost in units. `special` has its bytes that need one."""
    units = len(special) // ESCAPES_PER_UNIT
    while special:
        character = b"\\" if _BACKSLASH in special else special[:1]  # The others add backslashes.
        text, special = text.replace(character, _ESCAPES[character[0]]), special.replace(character, b"")
        units += 1 + len(text) // (8 * BYTES_PER_UNIT)
    return text, units


class Documents:
    """The functions that the codecs of one Lua state call.

    Each returns a value, None, its cost in units, and the price of an instruction. Or it returns the
    reason to stop the run, and "stop". They take objects of any type, as all functions do that Lua calls.
    """

    def __init__(
        self,
        strings: Strings,
        fits: Callable[[int], bool],
        takes: Callable[[bytes, int], bool],
        *,
        is_first_try: bool,
    ) -> None:
        """`fits` and `takes` ask the state for memory. If they refuse, the run ends."""
        self._strings, self._fits, self._takes = strings, fits, takes
        self._is_first_try = is_first_try
        self._parts: list[bytes] = []
        """What an encoder has written."""
        self._size = self._marks = 0

    def clear(self) -> None:
        """Drop the output."""
        self._parts = []
        self._size = self._marks = 0

    def expect(self, size: Any) -> tuple[Any, ...]:
        """End a first try at once if decoding a text of this size would probably end it later."""
        return (
            _NO_MEMORY
            if self._is_first_try and not self._fits(MEMORY_PER_BYTE * size)
            else (True, None, 0, 1)
        )

    def weigh(self, *texts: Any) -> tuple[Any, ...]:
        """Weigh new strings: long ones, and samples of the short ones."""
        units, price = self._strings.weigh_all(list(texts))
        return True, None, units + sum(map(len, texts)) // (2 * BYTES_PER_UNIT), price

    def unescape(self, text: Any) -> tuple[Any, ...]:
        """Return the result of `_unescape`, or False."""
        if not self._fits(UNESCAPE_COPIES * len(text)):
            return _NO_MEMORY
        units = len(text) // UNESCAPED_BYTES_PER_UNIT + text.count(b"\\") // ESCAPES_PER_UNIT
        unescaped = _unescape(text)
        if unescaped is None:
            return False, None, units, 1
        return (
            (unescaped, None, units + self._weigh(unescaped), 1) if self._takes(unescaped, 0) else _NO_MEMORY
        )

    def write(self, is_first: Any, marks: Any, kind: Any, part: Any, *numbers: Any) -> tuple[Any, ...]:
        """Add a part to the output. Behind the last one, return the whole output.

        Lua would copy a large string again and again to join it, and no copy is freed during a run.

        Args:
            is_first: Whether a new output begins.
            marks: False if more parts follow. Otherwise the number of marks that all templates must have
                had. If they had more, the value is False.
            kind: "bytes" stay as they are. A "string" is escaped for JSON. So is a "template", and then its
                marks are replaced.
            part: The text.
            numbers: One for each NUMBER_MARK of a template.
        """
        if is_first:
            self.clear()
        units = self._weigh(part)
        special = b"" if kind == b"bytes" else part.translate(None, _PLAIN)
        growth = (_ESCAPE_BYTES_MAX - 1) * len(special) + _NUMBER_BYTES_MAX * len(numbers)
        if not self._fits(self._size + len(part) + growth):
            return _NO_MEMORY
        if special:
            part, escape_units = _escape(part, special)
            units += escape_units
        if kind == b"template":
            places = part.count(NUMBER_MARK)
            self._marks += places + part.count(QUOTE_MARK)
            if numbers and places == len(numbers):
                part = part.replace(b"%", b"%%").replace(NUMBER_MARK, b"%.14g") % numbers
            part = part.translate(_MARKS_AS_QUOTES)
        self._parts.append(part)
        self._size += len(part)
        units += len(part) // BYTES_PER_UNIT
        if marks is False:
            return True, None, units, 1
        text = b"".join(self._parts) if self._marks == marks else None
        self.clear()
        if text is None:
            return False, None, units, 1
        return (text, None, units, 1) if self._takes(text, 0) else _NO_MEMORY

    def _weigh(self, text: bytes) -> int:
        """Return what a new string costs that the script cannot get, and so cannot use as a number."""
        return self._strings.weigh_long([text])[0]
