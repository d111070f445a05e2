"""Shows large collections to operators: in the metrics, and in the log when one is new or has doubled.

A collection that grows without end is often a mistake: no program reads a queue, or removes old elements.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from respraft.commands.types.table import TYPES
from respraft.config import ClientConfig
from respraft.engine.key_stats import KEYS_MAX, NO_LIMIT, Extent, LargeCollections
from respraft.server.commands.info import human

FORGET_S: Final = 600.0
"""A collection is forgotten if no command has used it for this time, or if it was not large during this
time."""

KEY_BYTES_SHOWN: Final = 100

_log: Final = logging.getLogger("respraft.server")


@dataclass(slots=True)
class _Known:
    extent: Extent
    used_s: float
    logged: Extent  # What the last line in the log says.


class LargeKeyMonitor:
    """Remembers up to `KEYS_MAX` collections. Others are neither counted nor logged meanwhile."""

    def __init__(self, large: LargeCollections, config: ClientConfig, clock_s: Callable[[], float]) -> None:
        """Begin without collections.

        Args:
            large: Notes what commands use.
            config: Says what is large.
            clock_s: Monotonic.
        """
        large.elements_max = config.large_collection_elements or NO_LIMIT
        large.bytes_max = config.large_collection_bytes or NO_LIMIT
        self._large = large
        self._clock_s = clock_s
        self._known: dict[tuple[int, bytes], _Known] = {}

    @property
    def count(self) -> int:
        """Return the number of large collections."""
        return len(self._known)

    @property
    def elements(self) -> int:
        """Return the number of elements of the collection that has most; 0 if there is none."""
        return max((known.extent.elements for known in self._known.values()), default=0)

    def collect(self) -> None:
        """Take over what commands have used since the last call. Call this about once a second."""
        now_s = self._clock_s()
        for place, extent in self._large.take().items():
            known = self._known.get(place)
            if known is None:
                if len(self._known) == KEYS_MAX:
                    continue
                known = self._known[place] = _Known(extent, now_s, Extent(extent.type, 0, 0))
            known.extent, known.used_s = extent, now_s
            logged = known.logged
            if extent.elements > 2 * logged.elements or extent.size > 2 * logged.size:
                known.logged = extent
                _warn(*place, extent)
        for place in [place for place, known in self._known.items() if now_s - known.used_s > FORGET_S]:
            del self._known[place]


def _warn(database: int, key: bytes, extent: Extent) -> None:
    _log.warning(
        "the %s %s in database %d is large: %s elements%s. Perhaps no program removes its "
        "elements. If the collection should be so large, raise client.large_collection_elements and "
        "client.large_collection_bytes",
        TYPES[extent.type].name,
        repr(key[:KEY_BYTES_SHOWN])[1:],
        database,
        f"{extent.elements:,}",
        f", {human(extent.size)}" if extent.size else "",
    )
