"""Gives a user all permissions and a new password when a file in the data directory asks for it.

`respraft reset-user` writes that file. No command can, so only who controls the node's files has this way.
The node puts an ordinary change of the user into the log, and then removes the file.

In a sharded cluster that needs group 1. `shard repair` may have to come first, and needs a login. So until
group 1 takes the change, the user is *provisional*: it counts on this node only. The group's stored users
stay as they are, because a repair chooses the newest ones, and a change would make old ones look new.
"""

import asyncio
import logging
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from respraft.commands.shards import Versions
from respraft.engine.acl.rules import User, changed
from respraft.engine.acl.users import DEFAULT
from respraft.engine.catalog.definition import Args
from respraft.keyspace.shard_map import FIRST_GROUP
from respraft.node.node import ConsensusNode
from respraft.presence import exists
from respraft.resp.errors import ReplyError
from respraft.resp.quoting import quote
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.server.clients.auth import Accounts
from respraft.services.groups import Groups
from respraft.sharding.directory import AWAITS_REPAIR, SHARED, VERSIONS
from respraft.storage.directory import sync_directory
from respraft.storage.files import File
from respraft.storage.notes import DAMAGE, Note

LOOK_S: Final = 0.5

_log: Final = logging.getLogger("respraft.audit")


class Reset(msgspec.Struct, frozen=True):
    """The content of the file."""

    user: bytes
    password_hash: Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{64})?$")]
    """Empty: the user is `default`, and has the password of the configuration again."""

    @property
    def rules(self) -> bytes:
        return b"on #%b ~* &* +@all" % self.password_hash.encode()

    def command(self) -> Args:
        if not self.password_hash:
            return [b"ACL", b"DELUSER", DEFAULT]
        return [b"ACL", b"SETUSER", self.user, self.rules, b"reset", *self.rules.split()]

    def as_user(self) -> User | None:
        return changed(User(self.user), self.rules.split(), known_only=False) if self.password_hash else None


RESET_NOTE: Final = Note(File.USER_RESET, Reset)


class UserReset(Service):
    name = "reset of users"

    def __init__(
        self, node: ConsensusNode[Any], groups: Groups, accounts: Accounts, loaded: asyncio.Event
    ) -> None:
        """`loaded` is set when the users of a redis.conf can no longer replace a reset."""
        self._loaded = loaded
        self._node = node
        self._groups = groups
        self._accounts = accounts
        self._provisional: Reset | None = None
        self._path: Path = node.config.node.data_dir / File.USER_RESET
        self._awaits_first_try = exists(self._path)
        self._logged = ""

    def start(self, jobs: Jobs) -> None:
        jobs.repeat(LOOK_S, self._look)

    @property
    def unready(self) -> str:
        is_busy = self._awaits_first_try and self._node.replica.leader
        return "resets a user (`respraft reset-user`)" if is_busy else ""

    async def _look(self) -> None:
        await self._loaded.wait()
        if self._node.replica.has_session:
            try:
                if exists(self._path) and (reset := RESET_NOTE.read(self._path.parent)) is not None:
                    await self._carry_out(reset)
                elif self._provisional is not None:
                    self._end_provisional()
            except (OSError, ReplyError, *DAMAGE) as error:
                if self._logged != str(error):
                    self._logged = str(error)
                    _log.error("cannot carry out %s yet. Delete it to give up: %s", self._path, error)
            finally:
                self._awaits_first_try = False

    async def _carry_out(self, reset: Reset) -> None:
        groups = self._groups
        if groups.directory is None:
            await groups.run(reset.command())
        else:
            try:
                await self._change_shared(reset)
            except ReplyError as error:
                if error.code == "CLUSTERDOWN" and reset != self._provisional:
                    self._begin_provisional(reset)
                raise
        self._audit(reset, "OK")
        if RESET_NOTE.read(self._path.parent) == reset:  # The operator may have replaced it meanwhile.
            self._path.unlink(missing_ok=True)
        self._end_provisional()
        await asyncio.to_thread(sync_directory, self._path.parent)

    async def _change_shared(self, reset: Reset) -> None:
        groups = self._groups
        if reset == self._provisional:  # Just after a repair, newer users may still replace those of group 1.
            versions = {group: await self._version_in(group) for group in groups.shard_map().groups()}
            if versions[FIRST_GROUP] < max(versions.values()):
                raise ReplyError("TRYAGAIN", "group 1 does not answer, or lacks the newest users")
        await groups.change_shared([reset.command()])
        if reset == self._provisional:  # The login must go on without a gap.
            await groups.run([b"SHARD", b"SHARE", await groups.call(FIRST_GROUP, SHARED)])

    async def _version_in(self, group: int) -> int:
        """Return the version of the users in a group; 0 if it is silent."""
        try:
            return msgspec.msgpack.decode(await self._groups.call(group, VERSIONS), type=Versions).shared
        except ReplyError as error:
            if error.code == AWAITS_REPAIR:
                raise
            return 0

    def _begin_provisional(self, reset: Reset) -> None:
        self._provisional = reset
        self._accounts.use_provisional({reset.user: reset.as_user()})
        self._audit(reset, "PROVISIONAL")
        self._path.with_name(File.PROVISIONAL_USER).touch()

    def _end_provisional(self) -> None:
        self._provisional = None
        self._accounts.use_provisional({})
        self._path.with_name(File.PROVISIONAL_USER).unlink(missing_ok=True)

    def _audit(self, reset: Reset, result: str) -> None:
        _log.warning(
            'audit user="" address=file db=0 index=%d result=%s command="respraft reset-user" %s',
            self._node.replica.applied_index,
            result,
            quote([reset.user]).decode("ascii"),
        )
