"""Chooses the subscriber counts for a batch whose scripts may publish (`engine/scripts/publishers.py`).

A script can compute its channel, so the batch gets all subscriptions while they are few. Otherwise it gets
the counts of the scripts' likely channels, and all patterns while those are few. A script that lists
subscriptions, or uses the count of a computed channel, has a higher limit.
"""

from collections.abc import Callable, Sequence
from typing import Final

from respraft.engine.catalog.definition import Args
from respraft.engine.effects import MESSAGE
from respraft.engine.scripts.subscriber_counts import UNFORESEEN, Counts, LikelyChannels
from respraft.server.pubsub.remote_subscribers import NAME_BYTES_MAX
from respraft.server.pubsub.subscriptions import Names, Subscriptions

FEW_NAMES_MAX: Final = 128
FEW_BYTES_MAX: Final = 4 << 10
"""Channels and patterns are few up to this number, and this size of their names. A name counts once for each
node that has subscribers. Each entry that may publish grows by them."""

COMPUTED_NAMES_MAX: Final = 2_000
COMPUTED_BYTES_MAX: Final = 64 << 10
"""The same for a batch with `LikelyChannels.counts_computed`."""

LIKELY_BYTES_MAX: Final = 256 << 10
"""Size of the likely channels with subscribers in one batch. Further ones are left out."""

NUMSUB_BYTES_MAX: Final = 4 << 10
"""Size of the likely channels that PUBSUB NUMSUB may ask for in one batch. The shortest are taken."""


class ScriptCounts:
    def __init__(
        self, subscriptions: Subscriptions, channels_in: Callable[[Sequence[Args]], list[bytes] | None]
    ) -> None:
        self._subscriptions = subscriptions
        self._channels_in = channels_in
        self._changes = -1  # `RemoteSubscribers.changes` for the next two, which are None if not few.
        self._all: bytes | None = None
        self._patterns: dict[bytes, int] | None = None
        self._computed: tuple[int, bytes | None] = -1, None  # Like the first two, with the higher limit.

    def for_batch(self, commands: Sequence[Args]) -> bytes:
        """Return the encoded `Counts` for these writes. Empty: they need none."""
        subscriptions = self._subscriptions
        if not subscriptions.is_used and not subscriptions.remote.names_total:
            return b""
        likely = self._channels_in(commands)
        if likely is None:
            return b""
        if likely is UNFORESEEN:
            return Counts({}, {}, {}, {}).encode()
        if self._changes != subscriptions.remote.changes:
            self._refresh()
        if self._all is not None:
            return self._all
        assert isinstance(likely, LikelyChannels), "the state machine returns what `Publishers` has found"
        if likely.counts_computed:
            if self._computed[0] != self._changes:
                self._computed = self._changes, self._everything(COMPUTED_NAMES_MAX, COMPUTED_BYTES_MAX)
            if self._computed[1] is not None:
                return self._computed[1]
        counts = self._of_likely(likely)
        counts.numsub = self._for_numsub(likely) if likely.calls_pubsub else {}
        return counts.encode()

    def _refresh(self) -> None:
        own, remote = self._subscriptions, self._subscriptions.remote
        patterns = self._if_few(FEW_NAMES_MAX - remote.patterns_total, FEW_BYTES_MAX, own.patterns)
        self._all = self._everything(FEW_NAMES_MAX, FEW_BYTES_MAX)
        self._patterns = patterns[0] if patterns else None
        self._changes = remote.changes

    def _everything(self, names_max: int, bytes_max: int) -> bytes | None:
        own = self._subscriptions
        kinds = own.channels, own.patterns, own.shard_channels
        found = self._if_few(names_max - own.remote.names_total, bytes_max, *kinds)
        return Counts(found[0], found[1], found[2]).encode() if found else None

    def _if_few(self, own_names_max: int, bytes_max: int, *kinds: Names) -> list[dict[bytes, int]] | None:
        own = self._subscriptions
        if sum([len(kind.by_name) for kind in kinds]) > own_names_max:
            return None
        found = [
            {name: own.count_all(kind, name) for name in sorted(own.names_of_all(kind))} for kind in kinds
        ]
        return found if sum([len(name) for each in found for name in each]) <= bytes_max else None

    def _for_numsub(self, likely: list[bytes]) -> dict[bytes, int]:
        own, counts, size = self._subscriptions, {}, 0
        for name in sorted(dict.fromkeys(likely), key=len):
            size += len(name)
            if size > NUMSUB_BYTES_MAX:
                break
            counts[name] = own.count_all(own.channels, name)
        return counts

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
