"""Redis's glob patterns: `*` `?` `[a-z]` `[^a-z]`, and `\\` in front of a literal character.

A command compiles its pattern once, into a regular expression, and matches it against many keys. A client
cannot make the expression slow. Each `*`, with the text up to the next `*`, becomes an atomic group: it
takes the first position where it fits, and never tries another one. A glob needs no more. So a match takes
at most len(key) steps, times the length of the longest text between two stars. A plain translation would take
len(key) to the power of the number of stars. `STEPS_MAX` limits the steps of a command.

This module has the peculiarities of Redis's `stringmatchlen`:

* A class without `]` ends at the end of the pattern. `[a-]` is a range up to `]`. A range may be reversed.
* Only the empty pattern matches the empty key. (KEYS * and SCAN MATCH * return it, because Redis does not
  compare keys with `*`.)

One difference: if `char` is signed, Redis orders bytes above 127 below the other bytes in ranges.
"""

import re
from collections.abc import Callable
from typing import Final

from respraft.costs import GLOB_STEPS_PER_ELEMENT, PATTERN_BYTES_PER_ELEMENT
from respraft.resp.errors import over_limit

PATTERN_BYTES_MAX: Final = 16 * 1024
"""Length of a pattern. To compile the longest one takes 20 ms."""

STEPS_MAX: Final = 1 << 29
"""Steps of one command: 0.7 s at worst, in which the node does nothing else. Usual patterns need a small
part of this, even for as many keys as a read may touch."""

_STAR: Final = ord("*")
_ANY: Final = ord("?")
_OPEN: Final = ord("[")
_CLOSE: Final = ord("]")
_RANGE: Final = ord("-")
_ESCAPE: Final = ord("\\")
_NEVER: Final = b"(?!)"


def compile_glob(
    pattern: bytes, spend: Callable[[int], None] | None = None, *, has_limit: bool = True
) -> Callable[[bytes], bool]:
    """Return a function that tells whether a key matches. Use it for one command only, as it counts steps.

    Args:
        pattern: The pattern.
        spend: `Budget.spend`. Scripts can run many commands with a pattern. None: only this command counts.
        has_limit: False for a command that may be long. Its steps are only charged.

    Raises:
        ReplyError: The pattern is too long. The function itself raises ReplyError after STEPS_MAX.
    """
    if pattern == b"*":
        return _always
    if spend is not None:
        spend(len(pattern) // PATTERN_BYTES_PER_ELEMENT)
    matcher = PatternMatcher(pattern)
    steps_left = STEPS_MAX

    def matches(key: bytes) -> bool:
        nonlocal steps_left
        steps = len(key) * matcher.steps_per_byte
        steps_left -= steps
        if steps > GLOB_STEPS_PER_ELEMENT and spend is not None:
            spend(steps // GLOB_STEPS_PER_ELEMENT)
        if steps_left < 0 and has_limit:
            raise over_limit("pattern takes too many steps on the keys of this database")
        return matcher.matches(key)

    return matches


def compile_filter(pattern: bytes, spend: Callable[[int], None]) -> Callable[[list[bytes]], list[bytes]]:
    """Return a function that returns the keys of a list that match. Its steps are charged, and have no limit.

    Raises:
        ReplyError: The pattern is too long.
    """
    if pattern == b"*":
        return list
    spend(len(pattern) // PATTERN_BYTES_PER_ELEMENT)
    matcher = PatternMatcher(pattern)

    def select(keys: list[bytes]) -> list[bytes]:
        spend(sum(map(len, keys)) * matcher.steps_per_byte // GLOB_STEPS_PER_ELEMENT)
        return matcher.select(keys)

    return select


class PatternMatcher:
    """A compiled pattern that is kept."""

    __slots__ = ("_fullmatch", "_of_empty", "steps_per_byte")

    def __init__(self, pattern: bytes) -> None:
        """Compile a pattern.

        Raises:
            ReplyError: The pattern is too long.
        """
        if len(pattern) > PATTERN_BYTES_MAX:
            raise over_limit(f"pattern is longer than {PATTERN_BYTES_MAX} bytes")
        segments = _segments(pattern)
        self._fullmatch = re.compile(_to_expression(segments), re.DOTALL).fullmatch
        self._of_empty = not pattern
        # The text in front of the first star is compared at one position only.
        self.steps_per_byte = max([1, *map(len, segments[1:])])
        """How many steps a match takes for each byte of the key, at most."""

    def matches(self, key: bytes) -> bool:
        """Tell whether a key matches."""
        return self._fullmatch(key) is not None if key else self._of_empty

    def select(self, keys: list[bytes]) -> list[bytes]:
        """Return the keys that match."""
        found = filter(self._fullmatch, keys)
        return list(found if self._of_empty else filter(None, found))


def _always(_key: bytes) -> bool:
    return True


def _to_expression(segments: list[list[bytes]]) -> bytes:
    """Return a regular expression for `fullmatch`."""
    head, *rest = (b"".join(segment) for segment in segments)
    if not rest:
        return head
    *middle, tail = rest
    # The last segment must end where the key ends, so it may not take the first position where it fits. It
    # is compared at most once at each position, so the limit of the steps is right for it, too.
    return head + b"".join(b"(?>.*?%b)" % segment for segment in middle) + b".*" + tail


def _segments(pattern: bytes) -> list[list[bytes]]:
    """Translate the text between the stars into lists of expressions. Each of them matches one byte."""
    segments: list[list[bytes]] = [[]]
    at = 0
    while at < len(pattern):
        byte = pattern[at]
        at += 1
        if byte == _STAR:
            if segments[-1] or len(segments) == 1:  # A run of stars is one star.
                segments.append([])
        elif byte == _ANY:
            segments[-1].append(b".")
        elif byte == _OPEN:
            expression, at = _class(pattern, at)
            segments[-1].append(expression)
        else:
            if byte == _ESCAPE and at < len(pattern):
                byte = pattern[at]
                at += 1
            segments[-1].append(re.escape(bytes((byte,))))
    return segments


def _class(pattern: bytes, at: int) -> tuple[bytes, int]:
    """Translate a class whose `[` is in front of `at`; return its expression and its end."""
    negated = pattern[at : at + 1] == b"^"
    at += negated
    members: set[int] = set()
    while at < len(pattern) and pattern[at] != _CLOSE:
        if pattern[at] == _ESCAPE and at + 1 < len(pattern):
            members.add(pattern[at + 1])
            at += 2
        elif at + 2 < len(pattern) and pattern[at + 1] == _RANGE:
            low, high = sorted((pattern[at], pattern[at + 2]))
            members.update(range(low, high + 1))
            at += 3
        else:
            members.add(pattern[at])
            at += 1
    if not members:
        return (b"." if negated else _NEVER), at + 1
    return b"[%b%b]" % (b"^" if negated else b"", _ranges(members)), at + 1


def _ranges(members: set[int]) -> bytes:
    """Write bytes as ranges, so that the expression is not much longer than the pattern."""
    ranges: list[tuple[int, int]] = []
    for member in sorted(members):
        if ranges and ranges[-1][1] == member - 1:
            ranges[-1] = (ranges[-1][0], member)
        else:
            ranges.append((member, member))
    return b"".join(b"\\x%02x-\\x%02x" % bounds for bounds in ranges)
