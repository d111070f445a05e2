"""Users in the replicated state, and who has sent a command.

A batch may have commands of many users. A command of the user `default` is in the batch as the client sent
it. A command of another user has that user's name in front:

    AS alice SET key value

Every node checks the access when it applies the command. So after a change of the rules, no node executes a
command that they forbid. The node of the client has checked it before, but may not have known the last
change.
"""

from typing import Final

from respraft.compat import LIVE_LEVEL_MIN, NEW_CLUSTER, at_level
from respraft.engine.acl.rules import CHANNEL, COMMAND, KEY, Denial, User, is_normal, load_user
from respraft.engine.catalog.definition import BY_PREFIX, CALLS, INTERNAL, Args, Definition, Kind
from respraft.keyspace.system_tables import SystemTable
from respraft.resp.errors import ReplyError, quoted

AS: Final = b"AS"
"""First argument of a command that names its user. What a client sends under this name never gets into a
batch."""

DEFAULT: Final = b"default"
"""The user of connections that have not logged in as another one."""

CONFIGURED_PASSWORD: Final = b"default has the configured password"
"""A row of this name says that no rule has set the passwords of the stored user `default`. It is among the
users so that ACL LOAD removes it, and all groups get it. No user has spaces in its name."""

_AT_EXEC: Final = {
    COMMAND: "execute the command or subcommand",
    KEY: "touch the specified keys",
    CHANNEL: "access one of the channels used as arguments",
}


class Users:
    """The users of a state, with their rules."""

    def __init__(self, texts: SystemTable) -> None:
        """Read the rules when they are needed."""
        self._texts = texts
        self.compat = NEW_CLUSTER
        self._changes = -1
        self._users: dict[bytes, User] = {}  # Only users that exist, because clients choose the names.
        self._names: frozenset[bytes] | None = None
        self._limited_default: User | None = None
        self._is_configured: bool | None = None
        self._unreadable: list[bytes] = []
        self._examined = (-1, NEW_CLUSTER)  # `changes` and the switches when `_unreadable` was made.
        self._after_raise: Users | None = None

    def for_clients(self) -> Users:
        """Return the users as clients see them: below `LIVE_LEVEL_MIN`, with the switches of that level."""
        if self.compat.level >= LIVE_LEVEL_MIN:
            return self
        if self._after_raise is None:
            self._after_raise = Users(self._texts)
            self._after_raise.compat = at_level(LIVE_LEVEL_MIN)
        return self._after_raise

    def __getitem__(self, name: bytes) -> User | None:
        """Return a user, or None. The row cache keeps the name until the next log entry or read."""
        self._renew()
        user = self._users.get(name)
        if user is None:
            text = self._texts.get(name)
            if text is not None:
                user = self._users[name] = load_user(name, text, compat=self.compat)
        return user

    def has(self, name: bytes) -> bool:
        """Tell whether a user is stored. No cache keeps the name."""
        self._renew()
        if self._names is None:
            self._names = frozenset(self.names())
        return name in self._names

    @property
    def unreadable(self) -> list[bytes]:
        """The names of the users whose stored rules cannot be loaded, sorted."""
        changes, compat = self._examined
        if changes != self.changes:
            self._examined = (self.changes, self.compat)
            names = self._unreadable if compat.acl_normal_form else self.names()  # No others can be added.
            self._unreadable = [name for name in names if self._is_unreadable(name)]
        return self._unreadable

    def _is_unreadable(self, name: bytes) -> bool:
        text = self._texts.get(name)
        user = None if text is None or is_normal(text) else self[name]
        return user is not None and user.unreadable

    @property
    def limited_default(self) -> User | None:
        """The user `default`, if it may not do everything."""
        self._renew()
        return self._limited_default

    def has_configured_password(self) -> bool:
        """Tell whether each node takes the passwords of the stored user `default` from its configuration."""
        self._renew()
        if self._is_configured is None:
            self._is_configured = CONFIGURED_PASSWORD in self._texts
        return self._is_configured

    @property
    def changes(self) -> int:
        """A number that grows with each change, also of what the rules mean."""
        return self._texts.changes + self.compat.level

    def names(self) -> list[bytes]:
        """Return the names of all users whose rules are stored, sorted."""
        return sorted([name for name in self._texts.names() if name != CONFIGURED_PASSWORD])

    def _renew(self) -> None:
        if self._changes != self.changes:
            self._changes = self.changes
            self._users, self._names = {}, None
            user = self[DEFAULT]
            self._is_configured = None
            self._limited_default = None if user is None or _is_unchecked(user) else user


def _is_unchecked(default: User) -> bool:
    """Tell whether the commands of the user `default` run without a check when they are applied.

    Below level 3, its writes are executed although its rules are unreadable. Such entries must replay.
    """
    return default.may_do_all or default.unreadable_at_old_level


def attributed(user: User, definition: Definition, args: Args) -> Args:
    """Return a command of a user as it goes into a batch, or to the state machine.

    Reads need no name: they run on the client's own node, which checks them. But a script may run any
    command, and any read may turn out to be long.
    """
    is_checked = needs_check(definition) or (user.denies_long and definition.kind is Kind.READ)
    return [AS, user.name, *args] if is_checked and user.name != DEFAULT else args


def all_attributed(user: User, commands: list[Args]) -> list[Args]:
    """Return the commands of a transaction as they go into a batch, or to the state machine.

    The rules may have changed since the client has sent them. So reads are checked again, too.
    """
    if user.name == DEFAULT and user.may_do_all:
        return commands
    return [[AS, user.name, *args] for args in commands]


def original(args: Args) -> Args:
    """Return a command as the client sent it."""
    return args[2:] if args[0] == AS else args


def needs_check(definition: Definition) -> bool:
    """Tell whether the access is checked when the command runs."""
    flags = definition.flags
    return not flags & INTERNAL and (definition.kind is Kind.WRITE or flags & (CALLS | BY_PREFIX) > 0)


def refuse(user: User, denial: Denial, *, at_exec: bool = False) -> ReplyError:
    """Return the error for a command that its user may not run. `at_exec`: it was allowed when queued."""
    if denial.option:
        return ReplyError(
            "ERR", f"{denial.option} option of SORT denied due to insufficient ACL permissions."
        )
    reason = denial.reason
    if not user.compat.redis_7_4:
        what = f"access one of the {reason}s used as arguments"
        if reason == COMMAND:
            what = f"run the '{quoted(denial.object)}' command"
        return ReplyError("NOPERM", f"this user has no permissions to {what}")
    if at_exec:
        return ReplyError(
            "NOPERM",
            "ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This "
            f"command is no longer allowed for the following reason: no permission to {_AT_EXEC[reason]}",
        )
    text = explain(user, denial) if reason == COMMAND else f"No permissions to access a {reason}"
    return ReplyError("NOPERM", text)


def explain(user: User, denial: Denial) -> str:
    """Return a denial in words, with the name of the command, key or channel."""
    who = f"User {quoted(user.name)}" if user.compat.redis_7_4 else "This user"
    verb = "run" if denial.reason == COMMAND else "access"
    return f"{who} has no permissions to {verb} the '{quoted(denial.object)}' {denial.reason}"
