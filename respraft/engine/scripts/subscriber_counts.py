"""The subscriber counts of a log entry: what PUBLISH and SPUBLISH return in its scripts and wrappers.

Nodes know different subscribers, and a script may store the count. So all use those that the proposer has put
into the entry (`server/pubsub/script_counts.py`). A channel that the entry does not cover counts 0.
"""

from collections.abc import Callable
from functools import cached_property, lru_cache

import msgspec

from respraft.costs import CHANNEL_STEPS_PER_ELEMENT
from respraft.engine.patterns import Patterns


class Counts(msgspec.Struct, array_like=True):
    """Subscribers by name. A message counts those of its channel, and of each pattern that matches."""

    channels: dict[bytes, int]
    patterns: dict[bytes, int]
    shard_channels: dict[bytes, int]

    def encode(self) -> bytes:
        """Return the form for the log, which is empty without subscribers."""
        return msgspec.msgpack.encode(self) if self.channels or self.patterns or self.shard_channels else b""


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
