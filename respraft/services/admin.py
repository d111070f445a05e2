"""Gathers what the commands of an operator call on a node: RAFT.*, SAVE, SYNC, SHUTDOWN and the like."""

from collections.abc import Callable

from respraft.bootstrap.guard import ClusterGuard
from respraft.bootstrap.members import Cluster
from respraft.config.outside import OutsidePath
from respraft.runtime.services import Services
from respraft.services.backups.schedule import BackupSchedule
from respraft.services.backups.source import BackupSource
from respraft.services.backups.stopped import StoppedBackups
from respraft.services.integrity.skipping import Skipping
from respraft.services.saving.persistence import Persistence
from respraft.services.saving.sync import Syncs
from respraft.services.upgrade import Upgrade


class Admin:
    def __init__(
        self,
        services: Services,
        guard: ClusterGuard,
        cluster: Cluster,
        *,
        persistence: Persistence,
        backup_schedule: BackupSchedule | StoppedBackups | None,
        stop: Callable[[], None] | None,
    ) -> None:
        node = services.node
        self.guard = guard
        self.cluster = cluster
        self.upgrade = Upgrade(node, services.bus.sender(Upgrade))
        self.skipping = Skipping(node)
        self.persistence = persistence
        self.syncs = Syncs()
        self.backups = BackupSource(node.states)
        self.acl_file = OutsidePath(f"client.acl_file ({node.config.client.acl_file})")
        self.on_acl_file_used: Callable[[bytes], None] = lambda _content: None
        """Is called with the content of that file after ACL SAVE and ACL LOAD."""
        self.config_file = OutsidePath(f"the configuration file ({node.config.file})")
        self.backup_schedule = backup_schedule
        self.stop = stop
        """Begins to stop the process. None: the process belongs to another program."""
