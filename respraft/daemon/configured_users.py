"""Decides what the `user` lines, the `aclfile` and the `requirepass` of a redis.conf change at a start.

The only member of a cluster follows its file, as Redis does. A member of several must not undo what the
others have stored: it gives its users to a cluster that has none, and later only the lines that have changed
(`changed_logins.py`). Its file may therefore be outdated. So if it is alone later, or was restored or
recovered, the stored users stand until the file changes.
"""

from msgspec.structs import replace

from respraft.bootstrap.own import is_newcomer
from respraft.daemon.changed_logins import ChangedLogins
from respraft.engine.acl.rules import User, changed, stored_form
from respraft.engine.acl.users import DEFAULT
from respraft.engine.catalog.definition import Args
from respraft.server.commands.acl import rule_changes
from respraft.server.server import Server
from respraft.storage.users_note import USERS_NOTE, note_for, read_note


class ConfiguredUsers:
    def __init__(self, server: Server, logins: ChangedLogins) -> None:
        """Compare the configuration with that of the last start. Raises OSError."""
        self._server = server
        self._logins = logins
        self._config = config = server.node.config
        self._before = self._noted = before = read_note(config, server.node.log_store)
        self._now = now = note_for(config, server.node.log_store)
        self._keeps_stored = before.keeps_stored and (before.awaits_start or before.digest == now.digest)
        self._keeps_stored |= is_newcomer(server.node)  # Its cluster may have deleted the users of the file.
        # Who moves to a TOML file, or to `client.acl_file`, removes nobody.
        self._counts = bool(now.digest or now.has_file or not (before.has_file or config.file))
        self._removes = self._counts and config.redis.users is None and not config.client.acl_file

    @property
    def may_change(self) -> bool:
        """Whether `changes` can have any for the only member, once it has replayed its log."""
        had_users = self._before.names or self._before.has_acl_file
        has_logins = self._config.redis.users is not None or self._password()
        return bool(has_logins or (self._removes and had_users and self._server.slots is None))

    @property
    def has_edits(self) -> bool:
        """Whether lines have changed since the last start, whatever the cluster has stored."""
        edits = [self._edited(name) for name in self._logins.users]
        return self._server.slots is None and any(each is not None for each in edits)

    def changes(self, *, is_alone: bool) -> list[Args]:
        """Return the commands that must run before clients connect."""
        server, users = self._server, self._users()
        stored = server.accounts.stored_names
        if not is_alone and (stored or self._before.keeps_stored):
            return self._edits(DEFAULT) if not stored and DEFAULT in (users or ()) else self._edits()
        if users is not None:
            # Clients can delete all users but `default`. So without it, the cluster never had these.
            is_new = not stored and (not self._keeps_stored or DEFAULT in users)
            if is_new or (is_alone and not self._keeps_stored):
                # Without a line for `default`, ACL LOAD resets that user.
                holds = has_users(server, users) and (DEFAULT in users or DEFAULT not in stored)
                return [] if holds else [[b"ACL", b"LOAD", *(arg for pair in users.items() for arg in pair)]]
        if not is_alone:
            return self._edits()
        if self._keeps_stored:
            return self._edits() + (self._closing() if server.accounts.is_open else [])
        removed = stored if self._removes and self._before.has_acl_file else self._removed()
        commands = [[b"ACL", b"DELUSER", *removed]] if removed else []
        if DEFAULT not in removed and not server.accounts.has_configured_password:
            commands += self._setting_password()
        return commands

    def differs(self) -> bool:
        """Tell whether the cluster has other users than the `user` lines, or one whose line is gone."""
        users = None if self._config.client.acl_file else self._users()  # `Overrides` watches that file.
        return bool(self._removed()) if users is None else not has_users(self._server, users)

    def note(self, *, is_alone: bool) -> None:
        """Remember the configuration for the next start, after `changes` have run. Raises OSError."""
        self._logins.note_users()
        self._keeps_stored |= not is_alone
        noted, now = self._noted, replace(self._now, keeps_stored=self._keeps_stored)
        if removed := self._removed():  # They are reported until somebody deletes them.
            now = replace(now, names=tuple(removed))
        if now != noted and (
            noted.awaits_start or (self._counts and (now.digest or noted.digest or noted.names))
        ):
            USERS_NOTE.write(self._config.node.data_dir, now)
            self._noted = now

    def _edited(self, name: bytes) -> tuple[bytes, ...] | None:
        """Return the rules for a user whose line has changed. Empty: it is to be deleted. None: it stays."""
        users = self._config.redis.users
        if users is not None and name in users:
            return b"reset", *users[name]
        if users is None and not self._removes:
            return None
        if name != DEFAULT:
            return ()
        password = self._config.client.requirepass.encode()  # Without one, all nodes would be open.
        return (b"reset", b"on", b">" + password, b"~*", b"&*", b"+@all") if password else None

    def _edits(self, *more: bytes) -> list[Args]:
        """Return the commands that store the changed lines, and those of `more` users."""
        server, commands, removed = self._server, list[Args](), list[bytes]()
        for name in sorted({*self._logins.users, *more}):
            rules, stored = self._edited(name), server.accounts.present(name)
            if rules:
                commands += rule_changes(server, name, rules)
            elif rules is not None and stored is not None:
                removed.append(name)
        return [[b"ACL", b"DELUSER", *removed], *commands] if removed else commands

    def _removed(self) -> list[bytes]:
        """Return the stored users whose lines are gone, if the file has no users any more."""
        if not (self._removes and self._before.names):
            return []
        return sorted({*self._before.names} & {*self._server.accounts.stored_names})

    def _closing(self) -> list[Args]:
        """Return what keeps stored users from opening a node whose file demands a login, or restricts it."""
        rules = (self._config.redis.users or {}).get(DEFAULT)
        if rules is None:
            return self._setting_password()
        user = changed(User(DEFAULT, compat=self._server.compat), rules, known_only=False)
        # A stored `default` has got its rules from somebody. Otherwise it may do everything.
        stands = user.enabled and user.without_password and DEFAULT in self._server.accounts.stored_names
        return [] if stands else rule_changes(self._server, DEFAULT, [b"reset", *rules])

    def _setting_password(self) -> list[Args]:
        password = self._password()
        return rule_changes(self._server, DEFAULT, [b"resetpass", b">" + password]) if password else []

    def _password(self) -> bytes:
        counts = self._config.redis.has_password and self._server.slots is None
        return self._config.client.requirepass.encode() if counts else b""

    def _users(self) -> dict[bytes, bytes] | None:
        """Return the users of the file in their stored form, if it has some."""
        users, compat = self._config.redis.users, self._server.compat
        if users is None:
            return None
        return {
            name: stored_form(changed(User(name, compat=compat), rules, known_only=False))
            for name, rules in users.items()
        }


def has_users(server: Server, wanted: dict[bytes, bytes]) -> bool:
    """Tell whether the cluster has exactly these users, and perhaps `default`."""
    stored = {user.name: user.text() for user in server.accounts.all()}
    return stored == {DEFAULT: stored[DEFAULT]} | wanted
