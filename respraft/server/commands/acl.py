"""ACL: users and what they may do. `engine/acl/rules.py` has the rules."""

import logging
import secrets
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from respraft.commands.search.indexes import denial_for, schema_of
from respraft.config.outside import Hangs
from respraft.engine.acl.rules import (
    User,
    all_categories,
    categories_at,
    changed,
    has_spaces,
    hash_of,
    load_user,
    stored_form,
)
from respraft.engine.acl.users import DEFAULT, explain
from respraft.engine.catalog.definition import (
    ADMIN,
    BY_PREFIX,
    LOADING,
    NAMES_MAX,
    NO_SCRIPT,
    STALE,
    Args,
    command,
)
from respraft.engine.catalog.documentation import help_reply
from respraft.engine.parsing.numbers import parse_int64
from respraft.engine.slot_check import with_wrapped
from respraft.resp.errors import ReplyError, quoted, wrong_subcommand
from respraft.resp.replies import OK, Reply, SetReply
from respraft.server.clients.auth import LogEntry
from respraft.server.commands.acl_file import UserLines
from respraft.server.commands.shared_state import shows_shared, when_current
from respraft.server.commands.views import Ask, ClientView, LocalReply, Postponed, ServerView
from respraft.storage.directory import MountedFile, new_file

PASSWORD_BITS_MAX: Final = 4096

LOG_SHOWN: Final = 10
"""Entries that ACL LOG shows by default."""

_FLAGS: Final = ADMIN | NO_SCRIPT | LOADING | STALE

_PAYLOADS: Final = "sanitize-payload"
"""The flag about RESTORE that Redis shows for a user who was given none."""

_NO_FILE: Final = (
    "This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL "
    "SETUSER command. All nodes keep them, also after a restart. To use a file, set client.acl_file"
)

_HELP: Final = (
    "CAT [<category>]",
    "    List all commands that belong to <category>, or all command categories",
    "    when no category is specified.",
    "DELUSER <username> [<username> ...]",
    "    Delete a list of users.",
    "DRYRUN <username> <command> [<arg> ...]",
    "    Returns whether the user can execute the given command without executing the command.",
    "GETUSER <username>",
    "    Get the user's details.",
    "GENPASS [<bits>]",
    "    Generate a secure 256-bit user password. The optional `bits` argument can",
    "    be used to specify a different size.",
    "LIST",
    "    Show users details in config file format.",
    "LOAD",
    "    Reload users from the ACL file.",
    "LOG [<count> | RESET]",
    "    Show the ACL log entries.",
    "SAVE",
    "    Save the current config to the ACL file.",
    "SETUSER <username> <attribute> [<attribute> ...]",
    "    Create or modify a user with the specified attributes.",
    "USERS",
    "    List all the registered usernames.",
    "WHOAMI",
    "    Return the current connection username.",
)

_log: Final = logging.getLogger("respraft.acl")

RULES_MAX: Final = 5000
"""In one ACL SETUSER. About so many short ones fit into the rules of a user."""


@command("ACL|SETUSER", arity=-3, flags=_FLAGS, elements_max=RULES_MAX, differs=True)
def setuser(server: ServerView, _client: ClientView, args: Args) -> Postponed:
    """Create or change a user on all nodes. It survives restarts."""
    if has_spaces(args[2]):
        raise ReplyError("ERR", "Usernames can't contain spaces or null characters")
    return when_current(server, lambda: change_shared(server, rule_changes(server, args[2], args[3:])))


def rule_changes(server: ServerView, name: bytes, rules: Sequence[bytes]) -> list[Args]:
    """Return the commands that change the rules of a user. Raise ReplyError if a rule is wrong."""
    user = server.accounts.present(name) or User(name)
    stored_form(changed(load_user(name, user.text(), compat=server.compat), rules, known_only=True))
    # The user may be deleted before the entry is applied. Then its old rules must not come back.
    base = server.accounts.unstored(name)
    return [[b"ACL", b"SETUSER", name, base.text(), *map(_without_password, rules)]]


@command("ACL|DELUSER", arity=-3, flags=_FLAGS, differs=True)
def deluser(server: ServerView, _client: ClientView, args: Args) -> Postponed:
    """Delete users on all nodes and close their connections. Return how many there were."""
    if DEFAULT in args[2:]:
        raise ReplyError("ERR", "The 'default' user cannot be removed")
    return when_current(server, lambda: change_shared(server, [[b"ACL", b"DELUSER", *args[2:]]]))


@command("ACL|GETUSER", arity=3, flags=_FLAGS)
@shows_shared
def getuser(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Return the rules of a user, or nil."""
    user = server.accounts[args[2]]
    if user is None:
        return None
    root, *others = [selector.describe() for selector in user.selectors]
    passwords = [password.encode() for password in user.passwords]
    flags = [flag.encode() for flag in user.flags(_PAYLOADS)]
    return {b"flags": SetReply(flags), b"passwords": passwords, **root, b"selectors": others}


@command("ACL|LIST", arity=2, flags=_FLAGS)
@shows_shared
def list_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return the rules of all users."""
    return [_line(user, _PAYLOADS) for user in server.accounts.all()]


@command("ACL|USERS", arity=2, flags=_FLAGS)
@shows_shared
def users(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return the names of all users."""
    return [user.name for user in server.accounts.all()]


@command("ACL|WHOAMI", arity=2, flags=NO_SCRIPT | LOADING | STALE)
def whoami(_server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Return the name of the connection's user."""
    return client.user.name


@command("ACL|CAT", arity=-2, flags=NO_SCRIPT | LOADING | STALE)
def cat(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Return all categories, or the commands of one."""
    if len(args) > 3:
        raise wrong_subcommand("ACL", args[1])
    if len(args) == 2:
        return [category.encode() for category in categories_at(server.compat)]
    category = args[2].decode("latin-1").lower()
    if category not in categories_at(server.compat):
        raise ReplyError("ERR", f"Unknown category '{quoted(args[2])}'")
    return [name.encode() for name, found in all_categories(server.compat).items() if category in found]


@command("ACL|GENPASS", arity=-2, flags=NO_SCRIPT | LOADING | STALE)
def genpass(_server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Return a random password."""
    if len(args) > 3:
        raise wrong_subcommand("ACL", args[1])
    bits = parse_int64(args[2]) if len(args) > 2 else 256
    if not 0 < bits <= PASSWORD_BITS_MAX:
        raise ReplyError(
            "ERR",
            "ACL GENPASS argument must be the number of bits for the output password, a positive number up "
            f"to {PASSWORD_BITS_MAX}",
        )
    digits = (bits + 3) // 4
    return secrets.token_hex((digits + 1) // 2)[:digits].encode()


@command("ACL|DRYRUN", arity=-4, flags=_FLAGS, elements_max=NAMES_MAX)
@shows_shared
def dryrun(server: ServerView, client: ClientView, args: Args) -> Reply:
    """Tell whether a user may run a command."""
    user = server.accounts[args[2]]
    if user is None:
        raise ReplyError("ERR", f"User '{quoted(args[2])}' not found")
    tried = args[3:]
    if server.table.lookup(tried[0]) is None:
        raise ReplyError("ERR", f"Command '{quoted(tried[0])}' not found")
    definition = server.table.check(tried)
    if isinstance(definition, ReplyError):
        raise definition
    denial = server.accounts.denial(user, definition, tried)
    for inner, call in with_wrapped(definition, tried, server.table.check)[1:]:
        denial = denial or user.denial(inner, call)
    for inner, call in with_wrapped(definition, tried, server.table.check):
        schema = (
            schema_of(server.machine.indexes_of(client.database), call)
            if denial is None and inner.flags & BY_PREFIX
            else None
        )
        if schema is not None and not user.may_use_prefixes(inner, call, schema.prefixes):
            denial = denial_for(schema)
    if denial is None:
        return OK
    return explain(user, denial).encode("utf-8", "surrogateescape")


@command("ACL|LOG", arity=-2, flags=_FLAGS, differs=True)
def log(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """List what the clients of this node were denied."""
    if len(args) > 3:
        raise wrong_subcommand("ACL", args[1])
    entries = server.accounts.log
    if len(args) > 2 and args[2].lower() == b"reset":
        entries.clear()
        return OK
    count = max(0, parse_int64(args[2])) if len(args) > 2 else LOG_SHOWN
    return [_entry(server, entry) for entry in list(entries)[:count]]


@command("ACL|SAVE", arity=2, flags=_FLAGS, differs=True)
def save(server: ServerView, _client: ClientView, _args: Args) -> Postponed:
    """Write the users to `client.acl_file` of this node. The cluster keeps them without it."""
    path = _file(server)
    return when_current(server, lambda: _save(server, path))  # ACL LOAD would bring outdated users back.


def _save(server: ServerView, path: Path) -> LocalReply:
    everybody = server.accounts.all()
    for user in everybody:
        if _line(user).split() != _line(user).split(b" "):
            raise ReplyError(
                "ERR",
                f"user '{quoted(user.name)}' has an empty name or white space in a rule, so ACL LOAD could "
                "not read its line. Change or delete this user. Nothing was saved",
            )
    text = b"".join([_line(user) + b"\n" for user in everybody])
    return server.groups.later(_write(server, path, text))


async def _write(server: ServerView, path: Path, text: bytes) -> Reply:
    def write() -> None:
        with new_file(path.resolve()) as file:  # A symbolic link stays one.
            file.write(text)

    try:
        await server.admin.acl_file.call(write)
    except Hangs as error:
        raise ReplyError("ERR", f"cannot write {path}: {error.strerror}") from None
    except OSError as error:
        advice = (
            ". The node must be able to create files in this directory. With systemd, ReadWritePaths must "
            "list it"
        )
        _log.error(
            "ACL SAVE cannot write %s: %s%s",
            path,
            error.strerror,
            "" if isinstance(error, MountedFile) else advice,
        )
        raise ReplyError(
            "ERR",
            "There was an error trying to save the ACLs. Please check the server logs for more information",
        ) from None
    server.admin.on_acl_file_used(text)
    return OK


@command("ACL|LOAD", arity=2, flags=_FLAGS, differs=True)
def load(server: ServerView, _client: ClientView, _args: Args) -> Postponed:
    """Replace the users of all nodes by those in `client.acl_file` of this node."""
    path = _file(server)

    def read() -> Ask:
        content = server.groups.later(_read(server, path))
        return Ask(lambda replies: _load(server, path, replies[0]), awaited=content)

    return when_current(server, read)


async def _read(server: ServerView, path: Path) -> Reply:
    try:
        return await server.admin.acl_file.call(path.read_bytes)
    except OSError as error:
        raise ReplyError("ERR", f"cannot read {path}: {error.strerror}") from None


def _load(server: ServerView, path: Path, content: Reply) -> LocalReply:
    if not isinstance(content, bytes):
        return content  # An error.
    found = users_in(server, path, content)
    command = [b"ACL", b"LOAD", *(arg for pair in found.items() for arg in pair)]
    return change_shared(server, [command], lambda: server.admin.on_acl_file_used(content))


def users_in(server: ServerView, path: Path, content: bytes) -> dict[bytes, bytes]:
    """Return the rules of the users in an ACL file. Raises ReplyError."""
    lines = UserLines(server.compat)
    for number, error in lines.read(content):
        reason = error.__cause__.text if isinstance(error.__cause__, ReplyError) else error
        raise ReplyError("ERR", f"{path}:{number}: {reason}. Nothing was changed")
    return {name: stored_form(user) for name, user in lines.users.items()}


@command("ACL|HELP", arity=2, flags=LOADING | STALE)
def help_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Explain the subcommands."""
    return help_reply("ACL", _HELP, server.compat)


def change_shared(server: ServerView, commands: list[Args], then: Callable[[], object] = lambda: None) -> Ask:
    """Return what changes users or replicated settings. Call `then` unless that fails.

    The client gets the first error, or the last reply, when all nodes that answer have the change.
    """

    def finish(replies: Sequence[Reply]) -> LocalReply:
        refusal = next((reply for reply in replies if isinstance(reply, ReplyError)), None)
        if refusal is not None:
            return refusal
        then()
        return server.remote.replica_waits.wait_for_all(replies[-1])

    if server.slots is None:
        return Ask(finish, writes=commands)
    return Ask(finish, awaited=server.groups.later(server.groups.change_shared(commands)))


def _line(user: User, payloads: str = "") -> bytes:
    return b" ".join([b"user", user.name, *user.rules(payloads)])


def _without_password(rule: bytes) -> bytes:
    """Return a rule as it goes into the log: passwords must not be there."""
    signs = {b">": "#", b"<": "!"}
    sign = signs.get(rule[:1])
    return rule if sign is None else (sign + hash_of(rule[1:])).encode()


def _entry(server: ServerView, entry: LogEntry) -> dict[bytes, Any]:
    return {
        b"count": entry.count,
        b"reason": entry.reason.encode(),
        b"context": entry.context.encode(),
        b"object": entry.object,
        b"username": entry.user,
        b"age-seconds": round(server.now_ms - entry.updated_ms) / 1000,
        b"client-info": entry.client.rstrip(),
        b"entry-id": entry.number,
        b"timestamp-created": entry.created_unix_ms,
        b"timestamp-last-updated": entry.updated_unix_ms,
    }


def _file(server: ServerView) -> Path:
    path = server.config.client.acl_file
    if not path:
        raise ReplyError("ERR", _NO_FILE)
    return Path(path)
