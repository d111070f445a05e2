"""Reports that a node had `backup.directory`, and has none any more, until the operator accepts that.

Its data directory remembers the last one (`backup/ownership.py`), so this needs no clock and no backup.
"""

import logging
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from respraft.backup.losses import note_end
from respraft.backup.ownership import Memory
from respraft.backup.place import difference
from respraft.config import Config, ConfigError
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

    def __init__(self, config: Config, environment: BackupEnvironment) -> None:
        self._config = config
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
        environment = self._environment
        is_copy = difference(memory.place, environment.place(self._config))
        if memory.backup and not is_copy and (directory := environment.path_at(memory.directory)):
            last = directory / memory.backup
            if last.is_file():
                note_end(last, memory.history)
