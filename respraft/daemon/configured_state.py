"""Stores the users, the password, the replicated settings and the disabled commands of a redis.conf.

The only member of a cluster does that at each start, as Redis does, before clients can connect. A member of
several must not undo what the others have stored: it stores only the `user` lines that have changed, and
warns of other differences.
"""

import asyncio
import logging
from typing import Final

from respraft import version
from respraft.config import ConfigError
from respraft.daemon import systemd
from respraft.daemon.changed_logins import ChangedLogins
from respraft.daemon.configured_users import ConfiguredUsers
from respraft.daemon.lifecycle import Lifecycle
from respraft.daemon.storing import while_storing
from respraft.engine.catalog.definition import Args
from respraft.logs import printable
from respraft.resp.errors import ReplyError, quoted
from respraft.runtime.jobs import Jobs, retry, until
from respraft.runtime.services import Service
from respraft.server.ports import ClientPorts
from respraft.server.server import Server

LOOK_S: Final = 0.02
RETRY_S: Final = 0.5

_log: Final = logging.getLogger("respraft.server")


class ConfiguredState(Service):
    name = "redis.conf"

    def __init__(
        self, server: Server, ports: ClientPorts, lifecycle: Lifecycle, logins: ChangedLogins
    ) -> None:
        """Call this before the node starts."""
        self._server = server
        self._ports = ports
        self._lifecycle = lifecycle
        self.applied = asyncio.Event()
        """All is stored that this start stores."""
        self.opened = asyncio.Event()
        """Clients may connect. Unless it is set from the start, `store` must come first."""
        self.users = ConfiguredUsers(server, logins)
        # The log is not replayed yet.
        may_differ = (self.is_alone() and self.users.may_change) or self._awaits_disabled()
        if not (may_differ or self.users.has_edits or self._changes()):
            self.opened.set()
        ports.opens_later = not self.opened.is_set()

    def start(self, jobs: Jobs) -> None:
        jobs.run(self._follow_members)
        jobs.run(self._let_clients_in)

    @property
    def unready(self) -> str:
        if self.opened.is_set():
            return ""
        return while_storing(self._server.replica, "stores the users and settings of its redis.conf")

    async def _let_clients_in(self) -> None:
        node = self._server.node
        if self.unready:
            _log.info("clients can connect when the users and settings of the redis.conf are stored")
            if not self.is_alone():  # It may wait for nodes that start after it.
                systemd.notify_started()
            await self.store()
            try:
                await self._ports.listen()
            except ConfigError as error:
                self._lifecycle.refuse(error)
                return
            self.opened.set()
        address = node.config.client.listen or node.config.client.unixsocket
        name = f"node {node.node_id}" if node.node_id else "a new node"
        name += f" of cluster {node.cluster_id}" if node.cluster_id else ""
        _log.info("respraft %s: %s serves clients on %s", version.VERSION, name, address)
        systemd.notify_started()
        await self._report()
        self.applied.set()

    async def store(self) -> None:
        """Wait until the node has caught up, and store what differs."""
        logged = ""

        def report(error: ReplyError, _pause_s: float) -> None:
            nonlocal logged
            if logged != (logged := str(error)):
                _log.warning("cannot store the users and settings yet; trying again: %s", error)

        await retry(self._store_once, (ReplyError,), report, RETRY_S)
        self._note_users()

    async def _store_once(self) -> None:
        await until(lambda: self._server.replica.has_session and not self._awaits_disabled(), LOOK_S)
        for command in self._changes():
            await self._server.groups.run(command)
            _log.info("applied the redis.conf with %s", b" ".join(command[:2]).decode())
            if command[1] == b"DELUSER":
                names = printable(", ".join(map(quoted, command[2:])))
                _log.warning("removed the users that the configuration no longer has: %s", names)

    def _awaits_disabled(self) -> bool:
        return self.is_alone() and (self._server.disabled.is_pending or bool(self._disabling()))

    def _note_users(self) -> None:
        try:
            self.users.note(is_alone=self.is_alone())
        except OSError as error:
            text = f"cannot note the users of the redis.conf, so the next start may miss a change: {error}"
            self._server.limited_log.warn(text, "users")

    async def _follow_members(self) -> None:
        """Keep the disabled commands and the note of the users in step with the members, until cancelled."""
        server = self._server
        while True:
            if server.replica.has_session:
                if self.opened.is_set():
                    self._note_users()
                try:
                    for command in self._disabling():
                        await server.groups.run(command)
                except ReplyError as error:
                    server.limited_log.warn(f"cannot store the disabled commands yet: {error}", "DISABLE")
                    await asyncio.sleep(RETRY_S)
            await asyncio.sleep(LOOK_S if self.unready or server.disabled.is_pending else RETRY_S)

    def _disabling(self) -> list[Args]:
        server, node_id = self._server, self._server.node.node_id
        members = server.replica.membership.newest
        if members is None or node_id not in members.ids():
            return []
        return server.disabled.changes(node_id, members.ids())

    async def _report(self) -> None:
        """Warn of what does not count. Call this when `opened` is set."""
        server = self._server
        if not server.config.redis.replicated:
            return
        await self.store()  # The replay of the log may have changed a setting.
        if names := ", ".join(_differing_settings(server)):
            _log.warning("ignoring %s: the cluster has other values. CONFIG SET changes them", names)

    def is_alone(self) -> bool:
        stored, config = self._server.replica.membership.newest, self._server.config
        if stored is None:
            return config.cluster.init
        return [each.id for each in stored.members] == [self._server.node.node_id]

    def _changes(self) -> list[Args]:
        server, is_alone = self._server, self.is_alone()
        commands: list[Args] = []
        if server.slots is not None:  # Group 1 keeps them for all.
            return commands
        if self.unready:
            commands += self.users.changes(is_alone=is_alone)
        if is_alone and (settings := _differing_settings(server)):
            pairs = (str(arg).encode() for pair in settings.items() for arg in pair)
            commands.append([b"CONFIG", b"SET", *pairs])
        return commands


def _differing_settings(server: Server) -> dict[str, int]:
    """Return the replicated settings of a redis.conf for which the cluster has other values."""
    wanted, stored = server.config.redis.replicated, server.machine.settings()
    return {name: value for name, value in wanted.items() if stored[name] != value}
