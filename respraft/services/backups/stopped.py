"""Reports that a node had `backup.directory`, and has none any more, until the operator accepts that.

Its data directory remembers the last one (`backup/ownership.py`), so this needs no clock and no backup.
"""

import logging
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from respraft.backup.losses import note_end
from respraft.backup.ownership import Memory
from respraft.backup.place import difference
from respraft.backup.retention import OwnBackups
from respraft.config import ConfigError
from respraft.node.node import ConsensusNode
from respraft.runtime.services import Service
from respraft.services.backups.environment import BackupEnvironment
from respraft.services.backups.ownership_check import OWNERSHIP_NOTE
from respraft.status.node_view import NodeView
from respraft.status.risks import BACKUPS_STOPPED
from respraft.storage.notes import ANY_FAILURE

_log: Final = logging.getLogger("respraft.backup")


class StoppedBackups(Service):
    """Takes the place of `BackupSchedule` in a node without `backup.directory`."""

    name = "backups"

    def __init__(self, node: ConsensusNode[Any], environment: BackupEnvironment) -> None:
        self._node = node
        self._environment = environment
        self._outside = environment.outside("the former backup.directory")
        self._disk = environment.outside(str(environment.memory()))
        self._memory: Memory | None = None

    async def open(self) -> None:
        with suppress(*ANY_FAILURE):
            memory = OWNERSHIP_NOTE.decode(self._environment.memory().read_bytes())
            self._memory = memory if memory.directory else None

    def in_view(self, view: NodeView) -> NodeView:
        return view if self._memory is None else view.amended(risks=(*view.risks, BACKUPS_STOPPED))

    async def accept(self) -> None:
        """Forget the directory, and tell `respraft verify` if that is still possible. Raises OSError."""
        if (memory := self._memory) is None:
            return
        try:
            await self._outside.call(lambda: self._note_end(memory))
        except (OSError, ConfigError) as error:
            _log.warning("`respraft verify` goes on reporting that the backups have stopped: %s", error)
        content = OWNERSHIP_NOTE.encode(replace(memory, directory=""))
        await self._disk.call(lambda: self._environment.memory().write_bytes(content))
        self._memory = None

    def _note_end(self, memory: Memory) -> None:
        """A copy of the node does not speak for the backups of its original."""
        node, environment = self._node, self._environment
        is_copy = difference(memory.place, environment.place(node.config))
        if not is_copy and (directory := environment.path_at(memory.directory)):
            # The node may have stopped before it could remember its last backup.
            trunk = memory.trunk if memory.branchings else ""
            own = OwnBackups(directory, node.cluster_id, node.node_id, memory.history, trunk=trunk)
            for last in own.look(self._outside.note_progress, tidies=False)[-1:]:
                note_end(last.file, memory.history)
