"""The patterns that clients of one node have subscribed to.

Most patterns have one star: `user:17:*`, `*.error`, `order:*:paid`. Those that match a channel are found by
the text in front of the star and behind it, however many there are. Other patterns are compared with all
channels that begin with the same text, so their number is limited.

Scripts use the matches and the steps (`scripts/subscriber_counts.py`), so a change needs a feature level.
"""

import re
from collections import Counter
from collections.abc import Iterator
from typing import Final

from respraft.engine.parsing.glob import PATTERN_BYTES_MAX, PatternMatcher
from respraft.resp.errors import ReplyError

CHANNEL_BYTES_MAX: Final = 4096
"""A longer channel matches only patterns without special characters, or with one star and at most this many
other bytes. Otherwise one message could keep all nodes busy."""

STEPS_MAX: Final = 20_000
"""Steps that all patterns of a node may take for each byte of a channel. If all of them must be compared, a
message takes 10 ms at worst for a channel with a short name."""

COMPILED_BYTES_MAX: Final = 128 << 10
"""Limit for patterns with other special characters than stars. Every node must compile them. For all of them
this takes 0.2 s at worst."""

COMPILED_BYTES: Final = 256
"""What a compiled pattern counts besides its length."""

STEP_BYTES: Final = 24
"""A compiled pattern counts as this many more bytes for each of its `steps_per_byte`. So all compiled
patterns together take 50 ms at worst for the longest channel."""

COMPARISONS_A_STEP: Final = 128
"""Bytes that are compared in one step of `Patterns.steps`."""

HEAD_BYTES_MAX: Final = 64
"""So much of the text in front of the first special character decides which channels a pattern is compared
with."""

_SPECIAL: Final = re.compile(rb"[*?\[\\]")
_MUST_COMPILE: Final = re.compile(rb"[?\[\\]")


class Stars:
    """A pattern with several stars, and no other special characters."""

    __slots__ = ("_first", "_last", "_middle", "steps_per_byte")

    def __init__(self, pattern: bytes) -> None:
        """Find the texts between the stars."""
        self._first, *self._middle, self._last = pattern.split(b"*")
        self.steps_per_byte = len(self._middle) + 1

    def matches(self, channel: bytes) -> bool:
        """Tell whether a channel matches."""
        at, end = len(self._first), len(channel) - len(self._last)
        if at > end or not channel.startswith(self._first) or not channel.endswith(self._last):
            return False
        for text in self._middle:
            at = channel.find(text, at, end)
            if at < 0:
                return False
            at += len(text)
        return True


class Patterns:
    def __init__(self, share: int = 1) -> None:
        """Begin without patterns. The limits are `share` times as high as usual."""
        self.steps = 0
        """How many steps `matching` has taken so far: up to 1 us for each."""
        self._share = share
        self._all: dict[bytes, None] = {}
        self._with_star: dict[tuple[bytes, bytes], bytes] = {}
        """Patterns with one star, by the text in front of it and behind it."""
        self._lengths: Counter[tuple[int, int]] = Counter()
        """How many of them have texts of these lengths."""
        self._compared: dict[bytes, dict[bytes, PatternMatcher | Stars]] = {}
        """The other patterns, by the text in front of the first special character."""
        self._compared_steps = 0  # For each byte of a channel.
        self._compiled_bytes = 0

    def __len__(self) -> int:
        return len(self._all)

    def __contains__(self, pattern: bytes) -> bool:
        return pattern in self._all

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._all)

    def add(self, pattern: bytes) -> None:
        """Add a pattern that is not here yet.

        Raises:
            ReplyError: It is too long, or there are too many.
        """
        if len(pattern) > PATTERN_BYTES_MAX:
            raise ReplyError("ERR", f"pattern is longer than {PATTERN_BYTES_MAX} bytes")
        texts = _around_star(pattern)
        if texts is not None:
            lengths = len(texts[0]), len(texts[1])
            if lengths not in self._lengths:
                self._check_room(1, 0)
            self._with_star[texts] = pattern
            self._lengths[lengths] += 1
        elif _SPECIAL.search(pattern):
            compiled = _MUST_COMPILE.search(pattern)
            self._check_room(1, len(pattern) if compiled else 0)
            matcher = PatternMatcher(pattern) if compiled else Stars(pattern)
            size = _compiled_bytes(pattern, matcher)
            self._check_room(matcher.steps_per_byte, size)
            self._compared.setdefault(_head_of(pattern), {})[pattern] = matcher
            self._compared_steps += matcher.steps_per_byte
            self._compiled_bytes += size
        self._all[pattern] = None

    def remove(self, pattern: bytes) -> None:
        """Remove a pattern, if it is here."""
        if pattern not in self._all:
            return
        del self._all[pattern]
        texts = _around_star(pattern)
        if texts is not None:
            del self._with_star[texts]
            lengths = len(texts[0]), len(texts[1])
            self._lengths[lengths] -= 1
            if not self._lengths[lengths]:
                del self._lengths[lengths]
        elif _SPECIAL.search(pattern):
            head = _head_of(pattern)
            matcher = self._compared[head].pop(pattern)
            self._compared_steps -= matcher.steps_per_byte
            self._compiled_bytes -= _compiled_bytes(pattern, matcher)
            if not self._compared[head]:
                del self._compared[head]

    def matching(self, channel: bytes) -> list[bytes]:
        """Return the patterns that match a channel."""
        size = len(channel)
        if not self._all:
            return []
        found = [channel] if channel in self._all and not _SPECIAL.search(channel) else []
        if not channel:
            return found  # As in Redis: not even a star matches it.
        looked_at = min(size, CHANNEL_BYTES_MAX)
        for before, behind in self._lengths:
            if before + behind <= looked_at:
                pattern = self._with_star.get((channel[:before], channel[size - behind :]))
                if pattern is not None:
                    found.append(pattern)
        self.steps += len(self._lengths) * (1 + looked_at // 1024)
        if self._compared and size <= CHANNEL_BYTES_MAX:
            for length in range(min(size, HEAD_BYTES_MAX) + 1):
                group = self._compared.get(channel[:length])
                if group is not None:
                    steps_per_byte = sum([matcher.steps_per_byte for matcher in group.values()])
                    self.steps += len(group) + size * steps_per_byte // COMPARISONS_A_STEP
                    found += [pattern for pattern, matcher in group.items() if matcher.matches(channel)]
        return found

    def _check_room(self, steps: int, size: int) -> None:
        if (
            self._compared_steps + len(self._lengths) + steps > self._share * STEPS_MAX
            or self._compiled_bytes + size > self._share * COMPILED_BYTES_MAX
        ):
            raise ReplyError("ERR", "this node has too many patterns. Subscribe to channels")


def _compiled_bytes(pattern: bytes, matcher: PatternMatcher | Stars) -> int:
    if isinstance(matcher, Stars):
        return 0
    return len(pattern) + COMPILED_BYTES + STEP_BYTES * matcher.steps_per_byte


def _around_star(pattern: bytes) -> tuple[bytes, bytes] | None:
    """Return the text in front of a star and behind it, if that is all of the pattern."""
    before, star, behind = pattern.partition(b"*")
    return (before, behind) if star and not _SPECIAL.search(before + behind) else None


def _head_of(pattern: bytes) -> bytes:
    special = _SPECIAL.search(pattern)
    assert special is not None, "it is compiled because it has a special character"
    return pattern[: min(special.start(), HEAD_BYTES_MAX)]
