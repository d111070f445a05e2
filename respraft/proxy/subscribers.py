"""Keeps a SUBSCRIBE that changes its node in front of the commands of other clients (rule 9).

Celery subscribes to a result, and does not await the confirmation. On other connections it sends the task,
and looks whether the result is there already. A node keeps that order, but each connection takes its own time
to resume. The result could then be published after the look and before the subscription, and Celery would
wait for ever. So the others wait until such a SUBSCRIBE is answered. Nothing waits while no connection moves.
"""

import math
import re
from collections.abc import Callable
from typing import Final

from respraft.proxy.kept import KeptBytes

HOLD_S: Final = 1.0
"""Nobody waits longer. A SUBSCRIBE may be behind MULTI or a blocking command."""

SEARCHED_BYTES_MAX: Final = 64 << 10
"""A connection that has more to send is no mere subscriber."""

_SUBSCRIBE: Final = re.compile(rb"\n[ps]?subscribe\r\n", re.IGNORECASE)
"""It also finds such a value, which does no harm."""


class Subscribers:
    """A connection is known by its `KeptBytes`."""

    def __init__(self) -> None:
        self.moving: Final[dict[KeptBytes, int]] = {}
        """Each with the offset behind its SUBSCRIBE."""
        self._held: dict[KeptBytes, Callable[[], None]] = {}
        self._until_s = math.inf

    def note(self, kept: KeptBytes, added: bytes = b"") -> None:
        """Look at the bytes that wait for a link to resume, or at those that were just added to them."""
        if kept.end - kept.sent <= SEARCHED_BYTES_MAX and _SUBSCRIBE.search(added or kept.unsent()):
            self.moving[kept] = kept.end

    def holds(self, kept: KeptBytes, now_s: float, release: Callable[[], None]) -> bool:
        """Tell whether some bytes must wait, although their link would take them. Then `release` follows."""
        if not self.moving or kept in self.moving:
            return False
        self._held[kept], self._until_s = release, min(self._until_s, now_s + HOLD_S)
        return True

    def review(self, kept: KeptBytes) -> None:
        """Note that a connection has got replies, or is closed."""
        if kept.start == kept.end:
            self._held.pop(kept, None)
        if kept.start >= self.moving.get(kept, math.inf):
            del self.moving[kept]
            if not self.moving:
                self._release()

    def tick(self, now_s: float) -> None:
        if now_s >= self._until_s:
            self.moving.clear()
            self._release()

    def _release(self) -> None:
        held, self._held, self._until_s = self._held, {}, math.inf
        for release in held.values():
            release()
