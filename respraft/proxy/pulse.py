"""Tells a dead link from a slow one.

A firewall that forgets a link says nothing, and a service mesh even acknowledges its bytes. So the proxy
sends PING while it waits, and the node answers at once, whatever the commands do. A link is dead if that
answer is missing although the node answers its probe. So is one that cannot be opened.
"""

import math
from typing import Final

from respraft.proxy.probe import Node

PING_S: Final = 0.1
"""The first PING follows when a link has been silent for so long. Later ones are further apart."""

PING_S_MAX: Final = 1.0

BYTES_PER_S: Final = 1 << 20
"""A PING behind a large command gets the time that this takes on a slow network."""


class Pulse:
    __slots__ = ("_dialled_s", "_node", "_witnessed_s", "has_heard", "heard_s", "owed_s")

    def __init__(self, node: Node, now_s: float) -> None:
        """Begin with the dialling."""
        self.has_heard = False
        self.heard_s = now_s
        self.owed_s = now_s
        """Since when the opening of the link or an answer to PING is owed. Infinite: nothing is."""
        self._node = node
        self._dialled_s = now_s
        self._witnessed_s = -math.inf  # When the node was first known to have run after `owed_s`.

    def opened(self, now_s: float) -> None:
        self.owed_s = math.inf
        self._node.opened = self._dialled_s, now_s

    def heard(self, now_s: float) -> None:
        self.heard_s, self.owed_s = now_s, math.inf
        if not self.has_heard:
            self.has_heard = True
            self.opened(now_s)

    def is_dead(self, read_s: float, patience_s: float) -> bool:
        """Judge by what has arrived until `read_s`."""
        node = self._node
        if node.alive_s <= self.owed_s:
            return False
        # A node that wakes up may answer its probe before its links, but not twice.
        if self._witnessed_s <= self.owed_s:
            self._witnessed_s = node.heard_s
        dialled_s, opened_s = node.opened
        is_queued = not self.has_heard and dialled_s < self._dialled_s  # Thousands may move at once.
        since_s = max(self.owed_s, opened_s) if is_queued else self.owed_s
        return (
            node.alive_s >= max(self._witnessed_s, since_s + patience_s / 2)
            and read_s >= since_s + patience_s
        )
