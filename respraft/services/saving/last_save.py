"""The save of a stopping node, after which Redis can start on its files.

The clients get their last replies first, so the files have every acknowledged write. The port stays open
until the end, and so does the connection that has sent SHUTDOWN: scripts start Redis when either closes.
"""

import asyncio
import logging
import time
from collections.abc import Callable
from typing import Final, Protocol

from respraft.engine.state_machine import KeyspaceMachine
from respraft.migration.dump_file import NotOurs
from respraft.node.node import ConsensusNode
from respraft.peer.snapshot_network import SnapshotFailed
from respraft.services.saving.dumps import FAILURES, Dumps, error_of

LOOK_S: Final = 0.02

STALLED_S: Final = 10.0
"""A node that has just started waits for the replay of its log, unless that stands still for so long."""

_log: Final = logging.getLogger("respraft.server")


class ClientGate(Protocol):
    """`server/ports.py` implements it."""

    async def shut_out(self, spared: int) -> None: ...

    def let_in(self) -> None: ...


class LastSave:
    def __init__(
        self, node: ConsensusNode[KeyspaceMachine], gate: Callable[[], ClientGate], dumps: Dumps
    ) -> None:
        self._node = node
        self._gate = gate
        self._dumps = dumps
        self._task: asyncio.Task[bool] | None = None

    @property
    def has_begun(self) -> bool:
        return self._task is not None

    def is_due(self, *, saves: bool | None) -> bool:
        """Tell whether this is a single node, and Redis would keep its data. `saves`: SAVE or NOSAVE."""
        return self._is_single() and self._would_keep(saves)

    def begin(self, *, saves: bool | None, may_fail: bool, spared: int = 0) -> asyncio.Task[bool]:
        """Close all clients but the one with the id `spared`, and save. The task tells whether all is well.

        Unless it `may_fail`, the node takes clients again after a failure.
        """
        assert self._task is None, "one stop runs at a time"
        self._task = asyncio.create_task(self._run(saves, may_fail, spared))
        return self._task

    async def finish(self, *, saves: bool | None) -> bool:
        """Save if that is due, and SHUTDOWN has not. Tell whether all is well."""
        if self._task is not None:
            await self._task
        if self._task is not None:  # It has saved, or its client has allowed a failure.
            return True
        if self.is_due(saves=saves):
            return await self.begin(saves=saves, may_fail=True)
        if self._dumps.file.sight.has_dump or self._dumps.file.sight.has_aof:
            _log.warning(
                "the files of Redis in %s are not saved at this stop. Before you start Redis on them, renew "
                "them with `respraft export`",
                self._dumps.file.path.parent,
            )
        elif self._is_single():
            _log.info("this node keeps no dump.rdb. To give its data to Redis, use `respraft export`")
        return True

    def _is_single(self) -> bool:
        membership = self._node.replica.membership
        is_alone = membership.newest is not None and membership.newest.ids() == {self._node.node_id}
        return is_alone and self._node.machine.slots is None and not membership.has_yielded

    def _would_keep(self, saves: bool | None) -> bool:
        file = self._dumps.file
        if file.may_renew and (file.renews_aof or saves):
            return True
        return saves is not False and bool(file.storage.save.split())

    async def _run(self, saves: bool | None, may_fail: bool, spared: int) -> bool:
        _log.warning(
            "saving the data for Redis. If this is interrupted, the node loses nothing, but Redis would "
            "serve old data: then start the node again, and run `respraft export`"
        )
        is_asked = bool(saves and spared)
        try:
            self._dumps.cancel()
            await self._gate().shut_out(spared)
            await self._catch_up()
            await self._save(is_asked=is_asked, with_dump=saves is not False)
        except FAILURES as error:
            if isinstance(error, NotOurs) and not is_asked:
                _log.warning("not saving, so the files of Redis lack the writes of this node: %s", error)
                return True
            self._dumps.fail(error_of(error))
            if not may_fail:
                self._task = None
                self._gate().let_in()
            return False
        return True

    async def _save(self, *, is_asked: bool, with_dump: bool) -> None:
        self._dumps.cancel()  # The last commands of a client may have begun another one.
        exported, file = await self._dumps.begin(is_asked=is_asked, with_dump=with_dump), self._dumps.file
        if file.sight.has_aof and not file.renews_aof:
            _log.warning(
                "the AOF has old data. Before you start Redis on it, renew it with `respraft export`"
            )
            return
        if self.is_due(saves=True):
            file.known.complete.set()
        module = ", with the module RedisJSON," if exported.has_json else ""
        _log.info("%s or later%s can load the saved data. Keys: %d", exported.server, module, exported.keys)

    async def _catch_up(self) -> None:
        replica, index, moved_s = self._node.replica, -1, 0.0
        while not replica.has_session:
            if index != replica.applied_index:
                index, moved_s = replica.applied_index, time.monotonic()
            elif time.monotonic() - moved_s > STALLED_S:
                raise SnapshotFailed("the node has not replayed its log")
            await asyncio.sleep(LOOK_S)
