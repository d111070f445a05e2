"""Reads a time for `parsetime`. Python's `strptime` differs from that of C, and between its versions."""

import re
from datetime import date
from typing import Final

from respraft.resp.errors import ReplyError

_SHORT_FORMS: Final = {b"%F": b"%Y-%m-%d", b"%T": b"%H:%M:%S", b"%R": b"%H:%M", b"%D": b"%m/%d/%y"}
_RANGES: Final = {
    b"%Y": range(1, 10000),
    b"%y": range(100),
    b"%m": range(1, 13),
    b"%d": range(1, 32),
    b"%H": range(24),
    b"%M": range(60),
    b"%S": range(62),
}
_PART: Final = re.compile(rb"%?.", re.DOTALL)
_SPACE: Final = re.compile(rb"\s*")
_YEAR: Final = re.compile(rb"\s*([0-9]{1,4})")
_NUMBER: Final = re.compile(rb"\s*([0-9]{1,2})")


def seconds_in(text: bytes, pattern: bytes) -> float | None:
    """Return the Unix time at the start of a text. None: it does not fit. Raises ReplyError."""
    numbers = {b"%Y": 1900, b"%m": 1, b"%d": 0, b"%H": 0, b"%M": 0, b"%S": 0}  # C's `struct tm` of zeros.
    at = 0
    for given in _PART.finditer(pattern):
        for part in _PART.findall(_SHORT_FORMS.get(given[0], given[0])):
            if part in _RANGES:
                found = (_YEAR if part == b"%Y" else _NUMBER).match(text, at)
                if found is None or int(found[1]) not in _RANGES[part]:
                    return None
                numbers[part], at = int(found[1]), found.end()
                if part == b"%y":
                    numbers[b"%Y"] = numbers[part] + (2000 if numbers[part] < 69 else 1900)
            elif part.startswith(b"%") and part != b"%%":
                raise ReplyError("ERR", "parsetime is refused: after %, respraft has only dDFHmMRSTyY%")
            elif part.isspace() and (found := _SPACE.match(text, at)):
                at = found.end()
            elif text.startswith(part[:1], at):
                at += 1
            else:
                return None
    days = (date(numbers[b"%Y"], numbers[b"%m"], 1) - date(1970, 1, 1)).days + numbers[b"%d"] - 1
    return float(((days * 24 + numbers[b"%H"]) * 60 + numbers[b"%M"]) * 60 + numbers[b"%S"])
