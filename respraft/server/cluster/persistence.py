"""Flushes of the state that the server asks for: SAVE, RAFT.SNAPSHOT NOW and changes of the ACL."""

from typing import Any

from respraft.node.node import ConsensusNode
from respraft.resp.replies import OK
from respraft.server.cluster.dumps import Dumps
from respraft.server.runtime.deferred import Deferred


class Persistence:
    def __init__(self, node: ConsensusNode[Any], dumps: Dumps | None = None) -> None:
        self._node = node
        self.dumps = dumps
        """None: this node has no workers."""
        self.saves_in_progress = 0
        self.rewrite_has_failed = False

    def dumping(self) -> Dumps | None:
        """Return `dumps` if SAVE is to write one."""
        dumps = self.dumps
        return dumps if dumps is not None and (dumps.is_saving or dumps.file.is_wanted()) else None

    @property
    def last_save_s(self) -> int:
        """The Unix time of the dump. If none is kept: that of the last flush, or of the start."""
        return dumps.last_save_s if (dumps := self.dumping()) else self._node.states.flushed_s

    def info_fields(self) -> dict[str, str | int]:
        """Return the fields of INFO that the files of Redis change."""
        fields = dumps.info_fields() if (dumps := self.dumping()) else {}
        return fields | {"aof_last_bgrewrite_status": "err" if self.rewrite_has_failed else "ok"}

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
