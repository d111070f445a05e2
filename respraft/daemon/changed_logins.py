"""Finds what has changed in this node's password and `user` lines since its last start.

Only these may replace what a cluster has stored. The rest of the file may be outdated, because users change
with commands, and through the files of other nodes. A node without a record of its last start only records.

This service stores a changed password. `configured_users.py` stores changed lines.
"""

import asyncio
import hashlib
import logging
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from respraft.daemon.storing import while_storing
from respraft.engine.acl.users import DEFAULT
from respraft.resp.errors import ReplyError
from respraft.runtime.jobs import Jobs, retry, until
from respraft.runtime.services import Service
from respraft.server.commands.acl import rule_changes
from respraft.server.commands.acl_file import UserLines
from respraft.server.server import Server
from respraft.storage.files import File
from respraft.storage.notes import DAMAGE, Note

LOOK_S: Final = 0.02
RETRY_S: Final = 0.5

_log: Final = logging.getLogger("respraft.server")


class Logins(msgspec.Struct, frozen=True):
    """Digests of what the configuration had when this node last followed it."""

    incarnation: int
    """Of the log. The record says nothing about other data in the same directory."""
    password: str
    lines: dict[bytes, str]
    """By user."""


LOGINS_NOTE: Final = Note(File.LOGINS, Logins, ignores=DAMAGE)


class ChangedLogins(Service):
    name = "changed logins"

    def __init__(self, server: Server) -> None:
        """Call this before clients can connect. Raises OSError."""
        self._server = server
        self._incarnation = server.node.log_store.identity().incarnation
        noted = LOGINS_NOTE.read(server.node.config.node.data_dir)
        noted = noted if noted and noted.incarnation == self._incarnation else None
        self._has_record = noted is not None
        self._lines = self._digests(server.node.config.redis.user_lines)
        self._noted = noted or Logins(self._incarnation, self._password, self._lines)
        self._has_failed = False
        self._wanted = asyncio.Event()
        self.look_at_password()
        if server.node.config.redis.has_aclfile:
            server.admin.on_acl_file_used = self._note_acl_file

    def start(self, jobs: Jobs) -> None:
        self._note(self._noted)
        jobs.run(self._follow_password)

    @property
    def unready(self) -> str:
        is_busy = self._server.accounts.has_new_password and not self._has_failed
        replica = self._server.replica
        return while_storing(replica, "stores its changed password") if is_busy and replica.leader else ""

    @property
    def users(self) -> list[bytes]:
        """The users whose lines are new, different or gone."""
        return sorted({name for name, _ in self._lines.items() ^ self._noted.lines.items()})

    def note_users(self) -> None:
        """Call this when the changed lines are stored."""
        self._note(replace(self._noted, lines=self._lines))

    def look_at_password(self) -> None:
        """Call this when the configured password may have changed. This node demands a new one at once."""
        config = self._server.node.config
        if self._password != self._noted.password or self._server.accounts.has_new_password:
            counts = bool(config.client.requirepass) and DEFAULT not in (config.redis.users or ())
            self._server.accounts.has_new_password = counts
            self._wanted.set()

    async def _follow_password(self) -> None:
        while await self._wanted.wait():
            await retry(self._store_password, (ReplyError,), self._report, RETRY_S)

    async def _store_password(self) -> None:
        server, accounts = self._server, self._server.accounts
        await until(lambda: server.replica.has_session, LOOK_S)
        if accounts.has_new_password and server.machine.stores_users():
            await server.groups.catch_up()
        password = self._password
        if accounts.has_new_password and accounts.stores_other_password:
            rules = b"resetpass", b">" + server.node.config.client.requirepass.encode()
            await server.groups.change_users(rule_changes(server, DEFAULT, rules))
            _log.warning("the changed client.requirepass has replaced the password of the user default")
        self._note(replace(self._noted, password=password))
        if password == self._password:  # Otherwise it has changed again meanwhile.
            accounts.has_new_password = self._has_failed = False
            self._wanted.clear()

    def _report(self, error: ReplyError, _pause_s: float) -> None:
        self._has_failed = True
        text = f"cannot store the changed password yet, so other nodes still accept the old one: {error}"
        self._server.limited_log.warn(text, "password")

    def _note_acl_file(self, content: bytes) -> None:
        """The cluster has the users of this file, so they must not undo later changes at the next start."""
        lines = UserLines(self._server.compat)
        if not any(lines.read(content)):
            self._lines = self._digests(lines.rules)
            self.note_users()

    def _note(self, logins: Logins) -> None:
        is_noted, self._noted = self._has_record and logins == self._noted, logins
        if is_noted:
            return
        try:
            LOGINS_NOTE.write(self._server.node.config.node.data_dir, logins)
            self._has_record = True
        except OSError as error:
            self._has_record = False
            text = f"cannot note the configured logins, so the next start may misjudge a change: {error}"
            self._server.limited_log.warn(text, "logins")

    @property
    def _password(self) -> str:
        return self._digest([self._server.node.config.client.requirepass.encode()])

    def _digests(self, lines: Mapping[bytes, Sequence[bytes]]) -> dict[bytes, str]:
        return {name: self._digest(rules) for name, rules in lines.items()}

    def _digest(self, words: Sequence[bytes]) -> str:
        return hashlib.sha256(msgspec.msgpack.encode([self._incarnation, words])).hexdigest()
