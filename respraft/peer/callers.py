"""The members of any cluster that have lately dialled this node. Refused ones dial again and again."""

from collections.abc import Callable
from typing import Final

from respraft.peer.interface import Caller

REMEMBERED_S: Final = 15.0
"""Much longer than the default of `peer.reconnect_ms_max`."""

CALLERS_MAX: Final = 16


class Callers:
    def __init__(self, clock: Callable[[], float]) -> None:
        self.when_new: Callable[[], None] = lambda: None
        """Is called for a trusted caller that is not remembered."""
        self._clock = clock
        self._seen_s: dict[Caller, float] = {}  # The oldest first.

    def note(self, caller: Caller) -> None:
        is_new = caller not in self.present()
        self._seen_s.pop(caller, None)
        self._seen_s[caller] = self._clock()
        if len(self._seen_s) > CALLERS_MAX:
            del self._seen_s[min(self._seen_s, key=lambda each: each.is_trusted)]
        if is_new and caller.is_trusted:
            self.when_new()

    def forget(self, node_id: int, origin: int) -> None:
        """Note that this node is connected to a node, so that a namesake in another cluster is gone."""
        for caller in [each for each in self._seen_s if each.node_id == node_id and each.origin != origin]:
            del self._seen_s[caller]

    def present(self) -> list[Caller]:
        since_s = self._clock() - REMEMBERED_S
        return [caller for caller, seen_s in self._seen_s.items() if seen_s > since_s]
