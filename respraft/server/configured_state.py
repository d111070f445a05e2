"""Stores the users, the password, the replicated settings and the disabled commands of a redis.conf.

The only member of a cluster does that at each start, as Redis does, before clients can connect. A member of
several must not undo what the others have stored: it only gives its users to a cluster that has none. It
warns of other differences.
"""

import asyncio
import logging
from typing import Final

from respraft.engine.acl.rules import User, changed, stored_form
from respraft.engine.acl.users import DEFAULT
from respraft.engine.catalog.definition import Args
from respraft.keyspace.settings import has_setting
from respraft.resp.errors import ReplyError
from respraft.server.commands.acl import rule_changes
from respraft.server.overrides import has_users
from respraft.server.server import Server

LOOK_S: Final = 0.02
RETRY_S: Final = 0.5

_log: Final = logging.getLogger("respraft.server")


class ConfiguredState:
    def __init__(self, server: Server) -> None:
        """Call this before the node starts."""
        self._server = server
        self.opened = asyncio.Event()
        """Clients may connect. Unless it is set from the start, `store` must come first."""
        has_logins = server.config.redis.users is not None or _password(server)
        # The log is not replayed yet.
        may_differ = self.is_alone() and (has_logins or server.disabled.is_pending or self._disabling())
        if not (may_differ or self._changes()):
            self.opened.set()

    @property
    def unready(self) -> str:
        return "" if self.opened.is_set() else "stores the users and settings of its redis.conf"

    async def store(self) -> None:
        """Wait until the node has caught up, and store what differs."""
        server, logged = self._server, ""
        while True:
            awaits_disabled = self.is_alone() and (server.disabled.is_pending or self._disabling())
            if not server.replica.has_session or awaits_disabled:
                await asyncio.sleep(LOOK_S)
                continue
            try:
                for command in self._changes():
                    await server.groups.run(command)
                    _log.info("applied the redis.conf with %s", b" ".join(command[:2]).decode())
            except ReplyError as error:
                if logged != (logged := str(error)):
                    _log.warning("cannot store the users and settings yet; trying again: %s", error)
                await asyncio.sleep(RETRY_S)
            else:
                return

    async def run(self) -> None:
        """Keep the disabled commands in step with the members, until the task is cancelled."""
        server = self._server
        while True:
            if server.replica.has_session:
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
        if members is None or node_id not in members.ids() or not server.replica.compat.disables_commands:
            return []
        return server.disabled.changes(node_id, members.ids())

    async def report(self) -> None:
        """Warn of what does not count. Call this when `opened` is set."""
        server = self._server
        if server.config.redis.users is None and not server.config.redis.replicated:
            return
        await self.store()  # The replay of the log may have changed a setting.
        users = None if server.config.client.acl_file else _users(server)  # `Overrides` watches that file.
        if users is not None and not has_users(server, users):
            _log.warning(
                "the `user` lines of this node do not count: the cluster has stored other users. Change them "
                "with ACL SETUSER and ACL DELUSER"
            )
        if names := ", ".join(_differing_settings(server)):
            _log.warning("ignoring %s: the cluster has other values. CONFIG SET changes them", names)

    def is_alone(self) -> bool:
        stored, config = self._server.replica.status().raft.configuration, self._server.config
        if stored is None:
            return config.cluster.init
        return [each.id for each in stored.members] == [self._server.node.node_id]

    def _changes(self) -> list[Args]:
        server, is_alone = self._server, self.is_alone()
        commands: list[Args] = []
        if server.slots is not None:  # Group 1 keeps them for all.
            return commands
        users = _users(server)
        may_load = self.unready and (is_alone or not server.accounts.stored_names)
        if users is not None and may_load and not _holds(server, users):
            commands.append([b"ACL", b"LOAD", *(arg for pair in users.items() for arg in pair)])
        password = _password(server)
        if password and self.unready and is_alone and not server.accounts.has_configured_password:
            commands += rule_changes(server, DEFAULT, [b"resetpass", b">" + password])
        if is_alone and (settings := _differing_settings(server)):
            pairs = (str(arg).encode() for pair in settings.items() for arg in pair)
            commands.append([b"CONFIG", b"SET", *pairs])
        return commands


def _password(server: Server) -> bytes:
    """Return the password that replaces a stored one. With `user` lines, ACL LOAD decides instead."""
    redis = server.config.redis
    counts = redis.has_password and redis.users is None and server.slots is None
    return server.config.client.requirepass.encode() if counts else b""


def _users(server: Server) -> dict[bytes, bytes] | None:
    """Return the users of a redis.conf in their stored form, if it has some."""
    users, compat = server.config.redis.users, server.compat.for_acl_file()
    if users is None:
        return None
    return {
        name: stored_form(changed(User(name, compat=compat), rules, known_only=False))
        for name, rules in users.items()
    }


def _holds(server: Server, users: dict[bytes, bytes]) -> bool:
    """Tell whether ACL LOAD would change nothing. Without a line for `default`, it resets that user."""
    return has_users(server, users) and (DEFAULT in users or DEFAULT not in server.accounts.stored_names)


def _differing_settings(server: Server) -> dict[str, int]:
    """Return the replicated settings of a redis.conf for which the cluster has other values."""
    wanted, stored = server.config.redis.replicated, server.settings()
    return {
        name: value
        for name, value in wanted.items()
        if has_setting(name, server.compat) and stored[name] != value
    }
