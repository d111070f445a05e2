"""Finds the settings of a node that do not count, because the cluster has stored something else.

On a node that stands in for a Redis, it also finds the ACL rules that RAFT commands get around.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from respraft.engine.acl.users import DEFAULT
from respraft.logs import printable
from respraft.node.node import ConsensusNode
from respraft.resp.errors import ReplyError, quoted
from respraft.server.commands.acl import users_in
from respraft.server.commands.views import ServerView
from respraft.server.pubsub.keyspace_notifications import SETTING, to_number
from respraft.server.raft_access import missing_rules
from respraft.status.node_view import OVERRIDES

LOOK_S: Final = 0.25
FILE_LOOKS: Final = 40
"""The ACL file is read at each such look, and when the users have changed."""

USERS_SHOWN: Final = 5

_log: Final = logging.getLogger("respraft.server")


class Overrides:
    def __init__(self, node: ConsensusNode[Any], server: ServerView) -> None:
        self._node = node
        self._server = server
        self._found: tuple[str, ...] = ()
        self._acl_file_differs = False
        self._has_other_users = False
        self.raft_users: tuple[str, ...] = ()
        """See `NodeView.raft_users`."""
        self.user_lines_differ: Callable[[], bool] = lambda: False
        """See `ConfiguredUsers.differs`."""

    async def run(self) -> None:
        """Keep the log and the status up to date, until the task is cancelled."""
        server, looks, examined = self._server, 0, -1
        compared: tuple[bytes, int] | None = None
        while True:
            if self._node.replica.has_session:
                self.find()
                changes, name = server.accounts.changes, server.config.client.acl_file
                if examined != (examined := changes):
                    self._has_other_users = self.user_lines_differ()
                    if server.config.redis.has_file or server.config.redis.users is not None:
                        self.raft_users = await self._find_raft_users()
                if name and (looks % FILE_LOOKS == 0 or (compared and compared[1] != changes)):
                    with suppress(OSError):
                        content = await server.acl_file.call(Path(name).read_bytes)
                        if compared != (compared := (content, changes)):
                            self._acl_file_differs = not self._has_users_of(Path(name), content)
                looks += 1
            await asyncio.sleep(LOOK_S)

    async def _find_raft_users(self) -> tuple[str, ...]:
        accounts, found = self._server.accounts, list[str]()
        for name in accounts.stored_names:
            if len(found) < USERS_SHOWN and (user := accounts[name]) and missing_rules(user):
                found.append(printable(quoted(name)))
            await asyncio.sleep(0)  # There may be thousands.
        return tuple(found)

    def find(self) -> tuple[str, ...]:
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
        if server.disabled.is_pending and not server.compat.disables_commands:
            yield "`rename-command`"
        events = config.client.notify_keyspace_events
        if events and server.settings().get(SETTING, 0) not in (0, to_number(events)):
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
            if listed and not config.cluster.join and listed != {each.peer for each in stored.members}:
                yield "cluster.members"

    def _has_users_of(self, path: Path, content: bytes) -> bool:
        try:
            wanted = users_in(self._server, path, content)
        except ReplyError:
            return False
        return has_users(self._server, wanted)


def has_users(server: ServerView, wanted: dict[bytes, bytes]) -> bool:
    """Tell whether the cluster has exactly these users, and perhaps `default`."""
    stored = {user.name: user.text() for user in server.accounts.all()}
    return stored == {DEFAULT: stored[DEFAULT]} | wanted
