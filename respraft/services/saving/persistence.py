"""Carries out SAVE and RAFT.SNAPSHOT, and reports on the dump and the AOF that a node keeps for Redis."""

from collections.abc import Callable
from typing import Any, Final

from respraft.config import StorageConfig
from respraft.node.node import ConsensusNode
from respraft.resp.replies import OK
from respraft.runtime.deferred import Deferred
from respraft.runtime.services import Service
from respraft.services.saving.dumps import Dumps
from respraft.services.saving.last_save import ClientGate, LastSave
from respraft.services.saving.save_points import SavePoints
from respraft.status.node_view import FilesStatus, NodeView
from respraft.status.pins import Pin


class Persistence(Service):
    name = "files for Redis"

    def __init__(
        self,
        node: ConsensusNode[Any],
        dumps: Dumps | None = None,
        points: SavePoints | None = None,
        last_save: LastSave | None = None,
    ) -> None:
        self._node = node
        self.dumps: Final = dumps
        """None: this node has no workers."""
        self.points: Final = points
        self.last_save: Final = last_save
        """Both are set if `dumps` is."""
        self.saves_in_progress = 0
        self.rewrite_has_failed = False
        self.has_saved_nothing = False
        """A client's SAVE has written no dump."""

    def configure(self, storage: StorageConfig, *, is_current: bool) -> None:
        """Follow CONFIG SET. As in Redis, `appendonly yes` writes an AOF at once."""
        if (dumps := self.dumps) is not None:
            renewed_aof, dumps.file.storage = dumps.file.renews_aof, storage
            if dumps.file.renews_aof and not renewed_aof and dumps.file.may_renew and is_current:
                dumps.save()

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
        if dumps and dumps.file.sight.holds_saves and self.points and self.points.late_s:
            fields["rdb_last_bgsave_status"] = "err"
        has_failed = self.rewrite_has_failed
        if dumps and dumps.file.renews_aof:
            has_failed, fields["aof_rewrite_in_progress"] = dumps.has_failed, int(dumps.is_saving)
            fields["aof_rewrites"] = fields["rdb_saves"]
        return fields | {"aof_last_bgrewrite_status": "err" if has_failed else "ok"}

    def pins(self) -> list[Pin]:
        return self.dumps.pins if self.dumps else []

    def in_view(self, view: NodeView) -> NodeView:
        """Describe the files without touching the disk."""
        if self.dumps is None or (points := self.points) is None:
            return view
        file, sight, storage = self.dumps.file, self.dumps.file.sight, self._node.config.storage
        keeps_dump = file.is_named or sight.has_dump
        is_old = not (file.may_renew or points.points)
        files = FilesStatus(
            keeps_dump=keeps_dump,
            foreign=sight.foreign[0].name if sight.foreign else "",
            failure=points.failure,
            late_ms=round(points.late_s * 1000),
            awaits_opt_in=is_old and bool(storage.save or storage.appendonly == "yes" or sight.has_dump),
            has_single_aof=file.may_renew and sight.has_single_aof,
            aof_ages=sight.has_aof and not (points.points and file.renews_aof),
            renews_aof=file.renews_aof,
            has_saved_nothing=self.has_saved_nothing and not keeps_dump,
        )
        return view.amended(files=files)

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


def persistence_of(
    node: ConsensusNode[Any],
    dumps: Dumps | None,
    is_current: Callable[[], bool],
    gate: Callable[[], ClientGate],
) -> Persistence:
    """`is_current` is for `SavePoints`, and `gate` for `LastSave`."""
    if dumps is None:
        return Persistence(node)
    return Persistence(node, dumps, SavePoints(node, dumps, is_current), LastSave(node, gate, dumps))


def flush_soon(node: ConsensusNode[Any]) -> None:
    """Flush the state without waiting for it, and compact no more of the log than usual."""
    node.states.when_flushed(lambda: None)  # No flush rests until then.
    node.replica.snapshots.want_flush(compact_all=False)
    node.driver.wake()
