"""Waiting clients of a node that cannot serve them: blocked clients, subscribers and RAFT.WATCH.

Drivers reconnect after a closed connection, but most error replies end a consumer. So a waiting client never
gets a refusal (`runtime/refusals.py`): its connection is closed instead.

A node that is cut off applies nothing, so its waiting clients would hear nothing. It closes them, and takes
no new ones, so that they move to another node. Other commands wait for a leader, and then get their errors.

A node that has left its cluster never serves again, and drivers give up at NOCLUSTER. So all its clients
are closed in place of that error. An operator can connect again, for the commands that need no cluster.
"""

from collections.abc import Callable
from typing import Final

from respraft.engine.catalog.definition import Definition
from respraft.resp.errors import ReplyError

SUBSCRIBING: Final = frozenset([b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE", b"RAFT.WATCH"])

CUT_OFF_MS_MAX: Final = 2000
"""Waiting clients stay so long after the node has turned unready. So a node that has just started, or whose
election takes a second round, keeps them."""


def may_wait(definition: Definition) -> bool:
    """Tell whether a command that a connection runs by itself makes it a waiting client."""
    return definition.waits is not None or definition.name in SUBSCRIBING


class WaitingClients:
    """Decides whether this node keeps waiting clients."""

    def __init__(
        self,
        *,
        cut_off_ms: Callable[[], int],
        is_stalled: Callable[[], bool],
        has_left: Callable[[], bool] = lambda: False,
    ) -> None:
        """Begin with a node that takes them.

        Args:
            cut_off_ms: Returns `Readiness.cut_off_ms`.
            is_stalled: Tells whether the node applies nothing for its clients, and others do better: its
                disk hangs, or its group may not serve.
            has_left: Tells whether the node was removed, or gives up a cluster that has served nobody.
        """
        self.takes_blocked = True
        """False in the last moments of a stopping node."""
        self.has_left: Final = has_left
        self._cut_off_ms = cut_off_ms
        self._is_stalled = is_stalled

    @property
    def must_leave(self) -> bool:
        """Whether all waiting clients are to be closed."""
        return self._cut_off_ms() >= CUT_OFF_MS_MAX or self._is_stalled() or self.has_left()

    def closes_for(self, reply: object) -> bool:
        """Tell whether any client is closed in place of this reply. Its command was not executed."""
        return isinstance(reply, ReplyError) and reply.code == "NOCLUSTER" and self.has_left()

    def takes(self, definition: Definition) -> bool:
        """Tell whether a client may begin to wait with this command."""
        return (self.takes_blocked or definition.waits is None) and not self.must_leave
