"""Notices a split brain: peers that belong to another cluster with the same name.

`restore` and `recover` found a new cluster at an address of the old one. If that still runs, or if another
node was restored too, both serve clients. They dial and refuse each other again and again.
"""

from collections.abc import Callable
from typing import Final

from respraft.raft.message import NodeId
from respraft.replica.bootstrap import OF_OTHER_CLUSTER

REMEMBERED_S: Final = 15.0
"""Much longer than the default of `peer.reconnect_ms_max`."""

RIVALS_MAX: Final = 16


class Rivals:
    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._seen_s: dict[NodeId, float] = {}  # The oldest first.

    def note(self, peer: NodeId, objection: str) -> None:
        """Take the reason why this node has refused a peer, or the other way round."""
        if OF_OTHER_CLUSTER in objection:
            self.forget(peer)
            self._seen_s[peer] = self._clock()
            if len(self._seen_s) > RIVALS_MAX:
                self.forget(next(iter(self._seen_s)))

    def forget(self, peer: NodeId) -> None:
        self._seen_s.pop(peer, None)

    def present(self) -> tuple[NodeId, ...]:
        """Return their ids in the other cluster."""
        since_s = self._clock() - REMEMBERED_S
        return tuple(sorted(peer for peer, seen_s in self._seen_s.items() if seen_s > since_s))
