"""The users as this node knows them: logging in, checking what clients send, and ACL LOG.

The rules are a part of the replicated state (`engine/acl/users.py`). Until a rule sets passwords
for the user `default`, it has that of the configuration (`client.requirepass`), or else those of the members.

A node checks a command when it arrives. This gives quick answers, and entries in ACL LOG. But the node may
not know the last change of the rules yet, so writes are checked again when they are applied.

After a start, the node may lack changes that were acknowledged long ago. It accepts logins all the same,
because operators need a node that has no leader. Until it has caught up, it checks these logins again after
each change, and closes the connections whose password is not valid.
"""

import itertools
import logging
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, Protocol
from weakref import WeakKeyDictionary

from respraft.engine.access import Rejection, admit, admits_everything
from respraft.engine.acl.rules import (
    COMMAND,
    Denial,
    User,
    changed,
    hash_of,
    with_passwords_of,
)
from respraft.engine.acl.users import DEFAULT, Users, original
from respraft.engine.catalog.definition import WRAPS, Args, Definition
from respraft.engine.catalog.earlier_keys import earlier_definition
from respraft.engine.catalog.table import CommandTable
from respraft.engine.effects import DENIALS, USERS_CHANGED
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.outcomes import Observed, Outcome
from respraft.engine.scripts.observations import LOGGED_BYTES_MAX
from respraft.engine.slot_check import Find, with_wrapped
from respraft.node.interface import EffectReceiver
from respraft.replica.bundle import Bundle
from respraft.resp.errors import ReplyError, quoted, wrong_password
from respraft.resp.replies import Reply
from respraft.runtime.effect_queue import EffectQueue
from respraft.status.audit import Actor, Audit

MERGED_MS: Final = 60_000
"""The same denial within this time only increases the count of its entry."""

MERGED_ENTRIES: Final = 10
"""Only so many of the newest entries are compared with a new one."""

AUTH: Final = "auth"
"""Reason of an entry: a wrong password."""

TOP_LEVEL: Final = "toplevel"
MULTI: Final = "multi"
SCRIPT: Final = "lua"
"""The contexts of an entry."""

_ALL: Final = (b"on", b"nopass", b"~*", b"&*", b"+@all")

_log: Final = logging.getLogger("respraft.acl")


class Caller(Actor, Protocol):
    """A connection that has sent a command."""

    @property
    def transaction(self) -> Any: ...


class Account(Caller, Protocol):
    """A connection with its user."""

    @property
    def authenticated(self) -> bool: ...

    def renew_check(self) -> None: ...

    def hand_over(self) -> None: ...


class _Event(NamedTuple):
    """A denial. Equal ones share an entry of ACL LOG."""

    reason: str
    context: str
    object: bytes
    user: bytes


@dataclass(slots=True)
class LogEntry:
    """An entry of ACL LOG."""

    number: int
    reason: str
    context: str
    object: bytes
    user: bytes
    created_unix_ms: int
    updated_unix_ms: int = 0
    updated_ms: float = 0.0
    """On the clock that never goes back."""
    client: bytes = b""
    """Its line in CLIENT LIST."""
    count: int = 0


class Accounts(EffectReceiver):
    def __init__(
        self,
        table_for: Callable[[Any], CommandTable],
        *,
        effects: EffectQueue,
        users: Callable[[], Users],
        requirepass: str,
        clients: Iterable[Account],
        audit: Audit,
        dismiss: Callable[[Any], None],
        expel: Callable[[Any], None],
        describe: Callable[[Any, str], bytes],
        keeps_channels: Callable[[Any, Callable[[bytes], User | None]], bool],
        has_caught_up: Callable[[], bool],
        flush: Callable[[], None],
        now_ms: Callable[[], float],
        wall_ms: Callable[[], int],
        log_max: Callable[[], int],
    ) -> None:
        """Follow the users of the replicated state.

        Args:
            table_for: Returns the commands as a connection sees them.
            effects: Tell when the users change.
            users: Returns them.
            requirepass: Password of the user `default`, or "".
            clients: All connections. Some may be closed during an iteration.
            audit: Is told of each denial.
            dismiss: Closes a connection, after the reply to its last command.
            expel: Closes a connection at once, and drops its commands.
            describe: Returns a connection's line in CLIENT LIST, with the name of a command.
            keeps_channels: Tells whether the users who have made a connection's subscriptions may keep them.
            has_caught_up: Tells whether the node has applied all entries committed before its start.
            flush: Makes the users durable soon. Without a leader, a node cannot replay the end of its log.
            now_ms: A clock that never goes back.
            wall_ms: Returns the Unix time.
            log_max: Returns how many entries ACL LOG may have.
        """
        self.audit: Final = audit
        self._table_for = table_for
        self._stored_users = users
        self._clients = clients
        self._dismiss = dismiss
        self._expel = expel
        self._describe = describe
        self._keeps_channels = keeps_channels
        self.has_caught_up: Final = has_caught_up
        self._flush = flush
        self._now_ms = now_ms
        self._wall_ms = wall_ms
        self._log_max = log_max
        self.passwords: dict[Any, bytes] = {}
        """Of the last login of each proxied connection, for its next node."""
        self.outdated: Final[set[Caller]] = set()
        """Those of them whose next node would refuse that login."""
        self._of_peers: set[frozenset[str]] = set()
        self.has_new_password = False
        """The configured password counts in place of the stored ones, which it is about to replace."""
        self._borrowed: frozenset[str] | None = None
        self.use_password(requirepass)
        self._provisional: dict[bytes, User | None] = {}
        self._numbers = itertools.count()
        self._known = 0  # `Users.changes` when the connections got their rules.
        self._reported: list[bytes] = []  # Unreadable users.
        self._catching_up = True  # Logins are checked again after each change.
        self._early: WeakKeyDictionary[Caller, str] = WeakKeyDictionary()  # Their password hashes.
        self.log: deque[LogEntry] = deque()
        """Denials, the newest one first."""
        self.denied: Counter[str] = Counter()
        """How many denials there were since the start, by their reason."""
        effects.listen(self, USERS_CHANGED | DENIALS)

    def _users(self) -> Users:
        return self._stored_users().for_clients()

    def use_password(self, requirepass: str) -> None:
        """Set the password that the user `default` has until a rule sets others."""
        password = [b">" + requirepass.encode()] if requirepass else []
        self._own = changed(User(DEFAULT), [*_ALL, *password], known_only=False)
        self._configure()

    def borrow_passwords(self, hashes: frozenset[str] | None) -> None:
        """Demand the passwords of other members if this node has none. None: no member has one.

        Whoever is connected as `default` without a login is closed.
        """
        if self._own.passwords or hashes == self._borrowed:
            return
        was_open, self._borrowed = self.is_open, hashes
        self._configure()
        if was_open and not self.is_open:
            for client in self._clients:
                if client.authenticated and client.user.name == DEFAULT:
                    if client in self.passwords:  # Its next link gets the replies to its writes in doubt.
                        client.hand_over()
                    self._expel(client)

    @property
    def borrows_password(self) -> bool:
        """Whether the user `default` takes the passwords of other members."""
        is_configured = self._users()[DEFAULT] is None or self._users().has_configured_password()
        return self._of_configuration is not self._own and is_configured

    def _configure(self) -> None:
        self._of_configuration = self._own
        if self._borrowed is not None and not self._own.passwords:
            self._of_configuration = changed(self._own, [b"resetpass"], known_only=False)
            self._of_configuration.passwords = sorted(self._borrowed)
        self._merged: tuple[User, User] | None = None  # A stored user, and the same with this password.
        self._review_all()

    @property
    def configured_hashes(self) -> Iterable[str]:
        return self._own.passwords

    def use_hashes_of_peers(self, hashes: set[frozenset[str]]) -> None:
        """Take the `configured_hashes` of the other nodes that have some."""
        if hashes != self._of_peers:
            self._of_peers = hashes
            self._review_all()

    def add_proxied(self, client: Account) -> None:
        """Keep the password of a new link, for its next node."""
        self.passwords[client] = b""
        if self._of_peers and client.authenticated:
            self._review(client, client.user)

    def _review_all(self) -> None:
        for client in self.passwords:
            self._review(client, self.present(client.user.name) if client.authenticated else None)

    def _review(self, client: Caller, user: User | None) -> None:
        """Note whether another node would refuse a login. None: there is none."""
        password = self.passwords[client]
        if user is None or (user.has_password(password) and not self._differs_on_a_peer(user, password)):
            self.outdated.discard(client)
        else:
            self.outdated.add(client)

    def _differs_on_a_peer(self, user: User, password: bytes) -> bool:
        if user.name != DEFAULT or all(hash_of(password) in each for each in self._of_peers):
            return False
        return self._users()[DEFAULT] is None or self._users().has_configured_password()

    def forget(self, client: Caller) -> None:
        """Note that a proxied connection has ended."""
        self.passwords.pop(client, None)
        self.outdated.discard(client)

    def use_provisional(self, users: dict[bytes, User | None]) -> None:
        """Let these users count in place of the stored ones, on this node (`daemon/user_reset.py`).

        None stands for the user `default` of the configuration.
        """
        self._provisional = users
        self.renew()

    def __getitem__(self, name: bytes) -> User | None:
        """Return a user, or None. Anybody may have chosen the name: no cache keeps it."""
        is_known = name == DEFAULT or name in self._provisional or self._users().has(name)
        return self.present(name) if is_known else None

    def present(self, name: bytes) -> User | None:
        """Return a user that is known or about to be stored, or None. This reads no other user's name."""
        if name in self._provisional:
            return self.unstored(name)
        users = self._users()
        user = users[name]
        if name != DEFAULT:
            return user
        if user is None:
            return self._of_configuration
        if not (users.has_configured_password() or self.has_new_password):
            return user
        if self._merged is None or self._merged[0] is not user:
            self._merged = user, with_passwords_of(self._of_configuration, user)
        return self._merged[1]

    def unstored(self, name: bytes) -> User:
        """Return what a user begins with if the cluster has stored no rules for it."""
        if name == DEFAULT or name in self._provisional:
            return self._provisional.get(name) or self._of_configuration
        return User(name)

    @property
    def has_configured_password(self) -> bool:
        """Whether the user `default` needs a password, and takes no other than the configured one."""
        passwords = self.default.passwords
        return bool(passwords) and {*passwords} <= {*self._of_configuration.passwords}

    @property
    def stores_other_password(self) -> bool:
        """Whether the cluster has stored a login for the user `default` that is not the configured one."""
        users = self._users()
        user = None if users.has_configured_password() else users[DEFAULT]
        return user is not None and not (user.passwords and {*user.passwords} <= {*self.configured_hashes})

    def agrees_with(self, digests: list[str]) -> bool:
        """Tell whether a node whose configured password has these digests would accept the same logins."""
        own = self._of_configuration.passwords
        is_configured = self.has_configured_password if own else DEFAULT not in self.stored_names
        return (
            not (is_configured and self.default.enabled) or bool({*own} & {*digests}) or not (own or digests)
        )

    @property
    def stored_names(self) -> list[bytes]:
        """The users for which the cluster has stored rules."""
        return self._users().names()

    @property
    def changes(self) -> int:
        """See `Users.changes`."""
        return self._known

    @property
    def default(self) -> User:
        """The user of connections that have not logged in as another one."""
        user = self.present(DEFAULT)
        assert user is not None, "it always exists"
        return user

    @property
    def is_open(self) -> bool:
        """Whether a new connection may run commands without a password."""
        return self.default.enabled and self.default.without_password

    @property
    def unreadable(self) -> list[bytes]:
        """The names of the users whose stored rules cannot be loaded."""
        return self._stored_users().unreadable

    def report_unreadable(self) -> None:
        """Log each unreadable user once."""
        reported, self._reported = self._reported, self.unreadable
        for name in sorted({*self._reported} - {*reported}):
            _log.error(
                "the stored ACL rules of user %r cannot be loaded. The user keeps its passwords, and only "
                "the permissions that are certain. Look at them with ACL GETUSER, and repair the user with "
                "ACL SETUSER or ACL DELUSER",
                quoted(name),
            )

    def all(self) -> list[User]:
        """Return all users, by name."""
        names = {DEFAULT, *self.stored_names}
        return [user for name in sorted(names) if (user := self[name]) is not None]

    def log_in(self, client: Caller, name: bytes, password: bytes, *, command: bytes) -> User:
        """Return the user with a name and a password.

        Raises:
            ReplyError: One of them is wrong, or the user is disabled.
        """
        user = self[name]
        if user is None or not user.has_password(password):
            context = TOP_LEVEL if client.transaction is None else MULTI
            self._note(client, _Event(AUTH, context, command, name), command.decode("ascii").lower())
            raise wrong_password()
        if self._catching_up:
            self._early[client] = hash_of(password)
        if client in self.passwords:
            self.passwords[client] = password
            self._review(client, user)
        return user

    def denial(self, user: User, definition: Definition, args: Args) -> Denial | None:
        """Return why the ACL rules forbid a command, or None."""
        return None if self._may_repair(user, definition, args) else user.denial(definition, args)

    def _may_repair(self, user: User, definition: Definition, args: Args) -> bool:
        """Tell whether a command is ACL SETUSER, the user's unreadable rules seem to allow it, and nobody
        else can run it. Somebody must be able to repair an unreadable user."""
        if definition.name != b"ACL|SETUSER" or all(each.denial(definition, args) for each in user.doubtful):
            return False
        able = [each for each in self.all() if each.enabled and (each.without_password or each.passwords)]
        return all(each.denial(definition, args) for each in able)

    def check_for(
        self, client: Caller, *, at_exec: bool = False
    ) -> Callable[[Args], Definition | ReplyError]:
        """Return what decides which commands a client may send. Only at EXEC does it write to ACL LOG.

        Before that, a command may be checked several times. `note_refused` gets it once.
        """
        check = self._table_for(client).check
        user = client.user
        if admits_everything(user):
            return check

        def check_access(args: Args) -> Definition | ReplyError:
            definition = check(args)
            if isinstance(definition, ReplyError):
                return definition
            rejection = admit(user, definition, args, at_exec)
            if rejection is None and definition.flags & WRAPS:
                rejection = _admit_wrapped_sort(user, definition, args, check, at_exec=at_exec)
            if rejection is None or self._may_repair(user, definition, args):
                return definition
            if at_exec and rejection.denial is not None:
                reason, what, _ = rejection.denial
                self._note(client, _Event(reason, MULTI, what, user.name), "exec", inner=definition.name)
            return rejection.error

        return check_access

    def refusal(self, client: Account, args: Args) -> ReplyError | None:
        """Return the error for a command that a client may not run, and note it."""
        refusal = self.check_for(client)(args)
        if not isinstance(refusal, ReplyError):
            return None
        self.note_refused(client, args)
        return refusal

    def note_refused(self, client: Account, args: Args) -> None:
        """Note a command that a client gets an error for, if the rules are the reason."""
        definition = self._table_for(client).check(args)
        if client.user.may_do_all or not client.authenticated or isinstance(definition, ReplyError):
            return
        denial = self.denial(client.user, definition, args)
        if denial is None:
            rejection = _admit_wrapped_sort(client.user, definition, args, self._table_for(client).check)
            denial = None if rejection is None else rejection.denial
        if denial is not None:
            context = TOP_LEVEL if client.transaction is None else MULTI
            self._note(
                client, _Event(denial.reason, context, denial.object, client.user.name), definition.full_name
            )

    def note_nested(self, client: Caller, outcomes: Iterable[Outcome]) -> None:
        """Note what the rules have forbidden inside a client's scripts, RAFT.IF and RAFT.ONCE."""
        for outcome in outcomes:
            if isinstance(outcome, Observed):
                for (reason, what, in_script, name), count in outcome.observations.denials.items():
                    event = _Event(reason, SCRIPT if in_script else TOP_LEVEL, what, client.user.name)
                    self._note(client, event, "", count, inner=name)

    def note_denials(self, client: Caller, commands: Iterable[Args]) -> None:
        """Note those commands of a transaction that the rules forbid by now. They get an error."""
        check = self.check_for(client, at_exec=True)
        for args in commands:
            check(args)

    def renew_if_changed(self) -> None:
        """Call `renew` if the rules have changed since the last time. Call this after applying entries."""
        if self._users().changes != self._known:
            self.renew()
        if self._catching_up and self.has_caught_up():
            self._catching_up = False
            self._early.clear()

    def on_effects(self, _effects: Sequence[Any]) -> None:
        """Take over new rules."""
        self.renew()
        self._flush()

    def on_effects_missed(self) -> None:
        """Take over new rules, if there are some."""
        self.renew()

    def renew(self) -> None:
        """Give all connections the present rules of their users. Close those that have lost their user."""
        self._known = self._users().changes
        for client in self._clients:
            user = self.present(client.user.name)
            if user is client.user:
                if not self._keeps_channels(client, self.present):  # Those of an earlier login.
                    self._dismiss(client)
                continue
            client.user = user or User(client.user.name, compat=self._users().compat)  # Without permissions.
            client.renew_check()
            if client in self.passwords:
                self._review(client, user if client.authenticated else None)
            if self._catching_up and client.authenticated and not self._could_log_in(client):
                if client in self.passwords:  # Its next link gets the replies to its writes in doubt.
                    client.hand_over()
                self._expel(client)
            elif user is None or not self._keeps_channels(client, self.present):
                self._dismiss(client)

    def _could_log_in(self, client: Account) -> bool:
        """Tell whether the present rules accept a login that was made before the node had caught up."""
        user = client.user
        return user.enabled and (user.without_password or self._early.get(client) in user.passwords)

    def _note(
        self, client: Caller, event: _Event, command: str, count: int = 1, *, inner: bytes = b""
    ) -> None:
        """Add an entry to ACL LOG, and a line to the audit trail.

        `command` is what the client has sent; "": its last command. `inner` is the command that was denied
        while that one ran, for example in a script.
        """
        self.denied[event.reason] += count
        reason, context, what, user = event
        what, user = what[:LOGGED_BYTES_MAX], user[:LOGGED_BYTES_MAX]
        if reason == AUTH:  # A name that no user has may be a password.
            self.audit.note_refused(client, what, [], "WRONGPASS", user if self[user] else b"(unknown user)")
        else:
            name, words = (what, []) if reason == COMMAND else (inner or command.encode(), [what])
            self.audit.note_refused(client, name, words, "NOPERM", user)
        now_ms, wall_ms = self._now_ms(), self._wall_ms()
        for entry in itertools.islice(self.log, MERGED_ENTRIES):
            same = (entry.reason, entry.context, entry.object, entry.user) == (reason, context, what, user)
            if same and now_ms - entry.updated_ms <= MERGED_MS:
                self.log.remove(entry)
                break
        else:
            entry = LogEntry(next(self._numbers), reason, context, what, user, wall_ms)
        entry.count += count
        entry.updated_ms, entry.updated_unix_ms = now_ms, wall_ms
        entry.client = self._describe(client, command)
        self.log.appendleft(entry)
        while len(self.log) > self._log_max():
            self.log.pop()


def _admit_wrapped_sort(
    user: User, definition: Definition, args: Args, find: Find, *, at_exec: bool = False
) -> Rejection | None:
    """Refuse a SORT inside RAFT.IF or RAFT.ONCE whose forbidden destination the log's check would miss."""
    if user.compat.parses_keys:
        return None
    inner, call = with_wrapped(definition, args, find)[-1]
    if inner.name != b"SORT" or user.denial(earlier_definition(inner), call) is not None:
        return None
    return admit(user, inner, call, at_exec)


def still_allowed(
    bundle: Bundle,
    replies: Sequence[Reply],
    check: Callable[[Args], Definition | ReplyError],
    on_refused: Callable[[Args], None],
) -> list[Reply]:
    """Return replies to a bundle without those to reads that the rules forbid by now.

    Writes, and the commands of transactions, were checked when they ran.
    """
    allowed = list(replies)
    for number, (position, args) in enumerate(bundle.reads, len(bundle.replies)):
        refusal = None if args[0] == TRANSACTION else check(original(args))
        if isinstance(refusal, ReplyError) and position + number < len(allowed):
            allowed[position + number] = refusal
            on_refused(original(args))
    return allowed
