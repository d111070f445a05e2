"""Flushes of the state that the server asks for: SAVE, RAFT.SNAPSHOT NOW and changes of the ACL."""

from typing import Any

from respraft.node.node import ConsensusNode
from respraft.resp.replies import OK
from respraft.server.runtime.deferred import Deferred


class Persistence:
    def __init__(self, node: ConsensusNode[Any]) -> None:
        self._node = node
        self.saves_in_progress = 0

    @property
    def last_save_s(self) -> int:
        """When the state was last flushed, or the process began, in Unix seconds."""
        return self._node.states.flushed_s

    def save(self, *, compact_all: bool = False) -> Deferred:
        """Flush the state and compact the log. The reply is OK when that is done.

        Scripts send BGSAVE regularly. So only `compact_all` may cost an absent member a large snapshot.
        """
        reply = Deferred()

        def done() -> None:
            self.saves_in_progress -= 1
            reply.resolve(OK)

        self.saves_in_progress += 1
        self._node.compact(done, for_absent=not compact_all)
        return reply

    def flush_soon(self) -> None:
        """Flush the state without waiting for it, and compact no more of the log than usual."""
        self._node.states.when_flushed(lambda: None)  # No flush rests until then.
        self._node.replica.snapshots.want_flush(compact_all=False)
        self._node.driver.wake()
