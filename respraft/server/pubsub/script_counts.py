"""Chooses the subscriber counts for a batch whose scripts may publish (`engine/scripts/publishers.py`).

A script can compute its channel, so the batch gets all subscriptions while they are few. Otherwise it gets
the counts of the scripts' likely channels, and all patterns while those are few.
"""

from collections.abc import Callable, Sequence
from typing import Final

from respraft.engine.catalog.definition import Args
from respraft.engine.effects import MESSAGE
from respraft.engine.scripts.subscriber_counts import Counts
from respraft.server.pubsub.remote_subscribers import NAME_BYTES_MAX
from respraft.server.pubsub.subscriptions import Names, Subscriptions

FEW_NAMES_MAX: Final = 128
FEW_BYTES_MAX: Final = 4 << 10
"""Channels and patterns are few up to this number, and this size of their names. A name counts once for each
node that has subscribers. Each entry that may publish grows by them."""

LIKELY_BYTES_MAX: Final = 256 << 10
"""Size of the likely channels with subscribers in one batch. Further ones are left out."""


class ScriptCounts:
    def __init__(
        self, subscriptions: Subscriptions, channels_in: Callable[[Sequence[Args]], list[bytes] | None]
    ) -> None:
        self._subscriptions = subscriptions
        self._channels_in = channels_in
        self._changes = -1  # `RemoteSubscribers.changes` for the next two, which are None if not few.
        self._all: bytes | None = None
        self._patterns: dict[bytes, int] | None = None

    def for_batch(self, commands: Sequence[Args]) -> bytes:
        """Return the encoded `Counts` for these writes. Empty: they need none."""
        subscriptions = self._subscriptions
        if not subscriptions.is_used and not subscriptions.remote.names_total:
            return b""
        likely = self._channels_in(commands)
        if likely is None:
            return b""
        if self._changes != subscriptions.remote.changes:
            self._refresh()
        return self._of_likely(likely).encode() if self._all is None else self._all

    def _refresh(self) -> None:
        own, remote = self._subscriptions, self._subscriptions.remote
        everything = self._if_few(remote.names_total, own.channels, own.patterns, own.shard_channels)
        patterns = self._if_few(remote.patterns_total, own.patterns)
        self._all = Counts(*everything).encode() if everything else None
        self._patterns = patterns[0] if patterns else None
        self._changes = remote.changes

    def _if_few(self, remote_names: int, *kinds: Names) -> list[dict[bytes, int]] | None:
        own = self._subscriptions
        if remote_names + sum([len(kind.by_name) for kind in kinds]) > FEW_NAMES_MAX:
            return None
        found = [
            {name: own.count_all(kind, name) for name in sorted(own.names_of_all(kind))} for kind in kinds
        ]
        return found if sum([len(name) for each in found for name in each]) <= FEW_BYTES_MAX else None

    def _of_likely(self, likely: list[bytes]) -> Counts:
        own, counts, size = self._subscriptions, Counts({}, self._patterns or {}, {}), 0
        for name in dict.fromkeys([each for each in likely if len(each) <= NAME_BYTES_MAX]):
            plain = (
                own.receivers(MESSAGE, name) if self._patterns is None else own.count_all(own.channels, name)
            )
            sharded = own.count_all(own.shard_channels, name)
            for by_name, count in ((counts.channels, plain), (counts.shard_channels, sharded)):
                if count and size + len(name) <= LIKELY_BYTES_MAX:
                    by_name[name] = count
                    size += len(name)
        return counts
