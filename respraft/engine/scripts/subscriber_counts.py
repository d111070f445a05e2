"""The subscriber counts of a log entry: what PUBLISH, SPUBLISH and PUBSUB return in its scripts.

Nodes know different subscribers, and a script may store the count. So all use those that the proposer has put
into the entry (`server/pubsub/script_counts.py`). For a channel that the entry does not cover, PUBLISH
returns 0, and PUBSUB is refused. PUBLISH in a wrapper is counted like that in a script.
"""

from collections.abc import Callable
from functools import cached_property, lru_cache
from typing import Final

import msgspec

from respraft.costs import CHANNEL_STEPS_PER_ELEMENT
from respraft.engine.patterns import Patterns


class LikelyChannels(list[bytes]):
    """The keys, arguments and literals of the scripts of a batch, and what else their code shows."""

    counts_computed = False
    """A script lists subscriptions, or uses what PUBLISH returns for a channel that may be none of these."""
    calls_pubsub = False


UNFORESEEN: Final = LikelyChannels()
"""Nothing shows that a script publishes or calls PUBSUB, but it could. Its entry covers no channel."""


class Counts(msgspec.Struct, array_like=True):
    """Subscribers by name. A message counts those of its channel, and of each pattern that matches."""

    channels: dict[bytes, int]
    patterns: dict[bytes, int]
    shard_channels: dict[bytes, int]
    numsub: dict[bytes, int] | None = None
    """All channels that PUBSUB NUMSUB may ask for. None: the other fields have all subscriptions. Releases
    before feature level 8 ignore it."""

    def encode(self) -> bytes:
        """Return the form for the log, which is empty without subscribers."""
        if self.numsub is not None:
            return msgspec.msgpack.encode(self)
        counts = self.channels, self.patterns, self.shard_channels
        return msgspec.msgpack.encode(counts) if any(counts) else b""


class EntryCounts:
    """The counts of the entry that is being applied. They are decoded when a script publishes."""

    def __init__(self, encoded: bytes) -> None:
        self._encoded = encoded

    @cached_property
    def _counts(self) -> Counts:
        return msgspec.msgpack.decode(self._encoded, type=Counts)

    @cached_property
    def _patterns(self) -> Patterns:
        return _compiled(tuple(self._counts.patterns))

    def everything(self) -> Counts | None:
        """Return all subscriptions. None: the entry has only some."""
        return self._counts if self._counts.numsub is None else None

    def numsub(self, channel: bytes) -> int | None:
        """Count the subscribers of a channel without patterns. None: the entry does not cover it."""
        counts = self._counts
        return counts.channels.get(channel, 0) if counts.numsub is None else counts.numsub.get(channel)

    def of_shard_channel(self, channel: bytes) -> int:
        return self._counts.shard_channels.get(channel, 0)

    def of_channel(self, channel: bytes, spend: Callable[[int], None]) -> int:
        """Return the reply of PUBLISH. `spend` charges the matching."""
        counts, patterns = self._counts, self._patterns
        before = patterns.steps
        matching = patterns.matching(channel)
        spend((patterns.steps - before) // CHANNEL_STEPS_PER_ELEMENT)
        return counts.channels.get(channel, 0) + sum([counts.patterns[each] for each in matching])


@lru_cache(maxsize=8)
def _compiled(names: tuple[bytes, ...]) -> Patterns:
    patterns = Patterns(share=len(names))  # Each may be of another node.
    for name in names:
        patterns.add(name)
    return patterns
