"""Bound the time that Lua's C functions need for a pattern.

`string.find` and its relatives try all ways to match. `('a'):rep(400):find('.-.-.-b')` takes seconds, and
counts as one instruction. So a script uses the C functions only if the bound is small. Otherwise it uses a
matcher that is written in Lua, where each step counts (`lua/sandbox/patterns.lua`).

The bound is a power of the text's length. Each repetition adds one to the exponent, unless the next item of
the pattern can never begin with a character that is repeated: `%d+:` gives up at once.
"""

import string
from dataclasses import dataclass
from functools import lru_cache, reduce
from operator import or_
from typing import Final

REPETITIONS_MAX: Final = 200
"""The C functions call themselves for each repetition and group. Thousands of them would overflow the
stack."""

WAYS_MAX: Final = 16
"""With more ways to match a few optional items, the bound is far too high for most texts. So it does not
count as linear."""

CHARACTERS_PER_STEP: Final = 4
"""A set like `[abc]` is searched for each character of the text."""

_ANY: Final = (1 << 256) - 1
_CACHED: Final = 1000
_CACHED_BYTES_MAX: Final = 200
"""Longer patterns are not kept."""


def _characters(text: str) -> int:
    return sum(1 << ord(character) for character in text)


_CLASSES: Final = {
    ord("a"): _characters(string.ascii_letters),
    ord("c"): _characters("".join(map(chr, range(32))) + "\x7f"),
    ord("d"): _characters(string.digits),
    ord("l"): _characters(string.ascii_lowercase),
    ord("p"): _characters(string.punctuation),
    ord("s"): _characters(" \t\n\v\f\r"),
    ord("u"): _characters(string.ascii_uppercase),
    ord("w"): _characters(string.ascii_letters + string.digits),
    ord("x"): _characters(string.hexdigits),
    ord("z"): 1,
}


@dataclass(frozen=True, slots=True)
class _Rest:
    """What the end of a pattern may cost at one position of the text."""

    exponent: int
    failing: int
    """The exponent when it does not match."""
    sure: bool
    """It matches everywhere."""
    first: int
    """The characters that it can begin with."""
    ways: int
    """A factor."""


def bound(pattern: bytes) -> tuple[int, int]:
    """Return (exponent, factor). The C functions need at most `factor * length ** exponent` steps.

    A factor of 0 means that the pattern must not reach the C functions.
    """
    return _bound_cached(pattern) if len(pattern) <= _CACHED_BYTES_MAX else _bound(pattern)


def _bound(pattern: bytes) -> tuple[int, int]:
    pattern = pattern.partition(b"\0")[0]  # They stop there.
    anchored = pattern.startswith(b"^")
    items = _parse(pattern[anchored:])
    if sum(bool(repeat) for _, _, repeat in items) > REPETITIONS_MAX:
        return 0, 0
    rest = reduce(_prepend, reversed(items), _Rest(0, 0, sure=True, first=_ANY, ways=1))
    exponent = rest.exponent if anchored else 1 + (rest.exponent if rest.failing else 0)
    if rest.ways > WAYS_MAX:
        exponent = max(exponent, 2)
    return exponent, rest.ways * (len(items) + len(pattern) // CHARACTERS_PER_STEP + 2)


_bound_cached: Final = lru_cache(_CACHED)(_bound)


def _prepend(rest: _Rest, item: tuple[str, int, str]) -> _Rest:
    kind, characters, repeat = item
    if kind == "group":
        return rest
    if kind == "long":  # `%b` and `%1` go through the text once.
        exponent = max(1, rest.exponent)
        return _Rest(exponent, exponent, sure=False, first=characters, ways=rest.ways)
    if not repeat:
        return _Rest(rest.exponent, rest.failing, sure=False, first=characters, ways=rest.ways)
    apart = rest.sure or not characters & rest.first
    first = characters if repeat == "+" else characters | rest.first
    sure = rest.sure and repeat != "+"
    if repeat == "?":
        ways = rest.ways if apart else min(2 * rest.ways, 1 << 40)
        return _Rest(rest.exponent, rest.failing, sure=sure, first=first, ways=ways)
    exponent = max(1, rest.exponent) if apart else 1 + rest.exponent
    return _Rest(exponent, 0 if rest.sure else exponent, sure=sure, first=first, ways=rest.ways)


def _parse(pattern: bytes) -> list[tuple[str, int, str]]:
    """Return the items as (kind, characters, repetition). What comes behind a mistake is left out."""
    items: list[tuple[str, int, str]] = []
    at = 0
    while at < len(pattern):
        sign = pattern[at : at + 1]
        follower = pattern[at + 1 : at + 2]
        if sign in (b"(", b")"):
            items.append(("group", 0, "("))
            at += 1
        elif sign == b"$" and at + 1 == len(pattern):
            items.append(("one", 0, ""))
            at += 1
        elif sign == b"%" and follower == b"b":
            items.append(("long", 1 << pattern[at + 2] if at + 2 < len(pattern) else 0, ""))
            at += 4
        elif sign == b"%" and follower.isdigit():
            items.append(("long", _ANY, ""))
            at += 2
        elif sign == b"%" and follower == b"f":
            end = _item_end(pattern, at + 2)
            items.append(("one", _set(pattern[at + 2 : end]), ""))
            at = end
        else:
            end = _item_end(pattern, at)
            repeat = pattern[end : end + 1]
            repeats = repeat in (b"*", b"+", b"-", b"?")
            items.append(("one", _set(pattern[at:end]), repeat.decode() if repeats else ""))
            at = end + repeats
    return items


def _item_end(pattern: bytes, at: int) -> int:
    """Return the position behind one item. Behind a mistake it is the end of the pattern."""
    sign = pattern[at : at + 1]
    if sign == b"%":
        return at + 2
    if sign != b"[":
        return at + 1
    at += 1 + (pattern[at + 1 : at + 2] == b"^")
    while True:
        at += 2 if pattern[at : at + 1] == b"%" else 1
        if at >= len(pattern):
            return len(pattern)
        if pattern[at : at + 1] == b"]":
            return at + 1


def _set(item: bytes) -> int:
    """Return the characters that an item matches, as bits."""
    if item == b".":
        return _ANY
    if item[:1] == b"%":
        return _class(item[1]) if len(item) > 1 else _ANY
    if item[:1] != b"[":
        return 1 << item[0] if item else _ANY
    inverted = item[1:2] == b"^"
    inside = item[1 + inverted : -1]
    found = reduce(or_, _members(inside), 0)
    return _ANY & ~found if inverted else found


def _members(inside: bytes) -> list[int]:
    members = []
    at = 0
    while at < len(inside):
        if inside[at] == ord("%") and at + 1 < len(inside):
            members.append(_class(inside[at + 1]))
            at += 2
        elif inside[at + 1 : at + 2] == b"-" and at + 2 < len(inside):
            members += [1 << code for code in range(inside[at], inside[at + 2] + 1)]
            at += 3
        else:
            members.append(1 << inside[at])
            at += 1
    return members


def _class(letter: int) -> int:
    lower = letter | 32 if 65 <= letter <= 90 else letter
    if lower not in _CLASSES:
        return 1 << letter
    return _CLASSES[lower] if letter == lower else _ANY & ~_CLASSES[lower]
