"""Finds the settings of a node that do not count, because the cluster has stored something else.

On a node that stands in for a Redis, it also finds the ACL rules that RAFT commands get around.
"""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from respraft.daemon.configured_state import ConfiguredState
from respraft.daemon.configured_users import has_users
from respraft.daemon.raft_access import missing_rules
from respraft.logs import printable
from respraft.resp.errors import ReplyError, quoted
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.server.commands.acl import users_in
from respraft.server.pubsub.keyspace_notifications import SETTING, to_number
from respraft.server.server import Server
from respraft.status.node_view import OVERRIDES, NodeView

LOOK_S: Final = 0.25
FILE_LOOKS: Final = 40
"""The ACL file is read at each such look, and when the users have changed."""

USERS_SHOWN: Final = 5

_log: Final = logging.getLogger("respraft.server")


class Overrides(Service):
    name = "overridden settings"

    def __init__(self, server: Server, configured: ConfiguredState) -> None:
        self._node = server.node
        self._configured = configured
        self._server = server
        self._found: tuple[str, ...] = ()
        self._acl_file_differs = False
        self._has_other_users = False
        self._raft_users: tuple[str, ...] = ()
        self._looks = 0
        self._examined = -1  # `Accounts.changes` at the last look.
        self._compared: tuple[bytes, int] | None = None  # The ACL file, and the same number.

    def start(self, jobs: Jobs) -> None:
        jobs.repeat(LOOK_S, self._look)

    def in_view(self, view: NodeView) -> NodeView:
        return view.amended(overridden=self._find(), raft_users=self._raft_users)

    async def _look(self) -> None:
        await self._configured.applied.wait()
        if not self._node.replica.has_session:
            return
        self._find()
        server, compared = self._server, self._compared
        changes, name = server.accounts.changes, server.config.client.acl_file
        if self._examined != changes:
            self._has_other_users = self._configured.users.differs()
            if server.config.redis.has_file or server.config.redis.users is not None:
                self._raft_users = await self._find_raft_users()
            self._examined = changes
        if name and (self._looks % FILE_LOOKS == 0 or (compared and compared[1] != changes)):
            with suppress(OSError):
                content = await server.admin.acl_file.call(Path(name).read_bytes)
                if compared != (content, changes):
                    self._acl_file_differs = not self._has_users_of(Path(name), content)
                    self._compared = content, changes
        self._looks += 1

    async def _find_raft_users(self) -> tuple[str, ...]:
        accounts, found = self._server.accounts, list[str]()
        for name in accounts.stored_names:
            if len(found) < USERS_SHOWN and (user := accounts[name]) and missing_rules(user):
                found.append(printable(quoted(name)))
            await asyncio.sleep(0)  # There may be thousands.
        return tuple(found)

    def _find(self) -> tuple[str, ...]:
        """Return keys of `OVERRIDES`, and log the new ones."""
        if self._node.replica.has_session:  # Otherwise the state may be old.
            before, self._found = self._found, tuple(self._overridden())
            for key in sorted({*self._found} - {*before}):
                _log.warning("%s of this node does not count: %s", key, OVERRIDES[key])
        return self._found

    def _overridden(self) -> Iterator[str]:
        server, replica, config = self._server, self._node.replica, self._node.config
        if config.client.requirepass and not server.accounts.has_configured_password:
            yield "client.requirepass"
        if self._acl_file_differs:
            yield "client.acl_file"
        if self._has_other_users:
            yield "`user`"
        events = config.client.notify_keyspace_events
        if events and server.machine.settings().get(SETTING, 0) not in (0, to_number(events)):
            yield "client.notify_keyspace_events"
        if 0 < config.cluster.feature_level_max < replica.compat.level:
            yield "cluster.feature_level_max"
        stored = replica.status().applied_configuration
        is_ready = replica.readiness.is_ready  # Until then, it may be announcing its addresses.
        if is_ready and stored is not None and (own := stored.member(self._node.node_id)) is not None:
            if config.peer.announce not in ("", own.peer):
                yield "peer.announce"
            if config.client.announce not in ("", own.client):
                yield "client.announce"
            listed = {each.peer for each in config.cluster.members}
            present = {each.peer for each in stored.members if each.voter or each.peer in listed}
            if listed and not config.cluster.join and listed != present:
                yield "cluster.members"

    def _has_users_of(self, path: Path, content: bytes) -> bool:
        try:
            wanted = users_in(self._server, path, content)
        except ReplyError:
            return False
        return has_users(self._server, wanted)
