"""CONFIG: show and change settings, under Redis's names.

Some settings belong to the whole cluster: their changes go through the log (`commands/internal.py`). The
others belong to this node (`settings.py`). They last until the node stops, unless CONFIG REWRITE stores them.
"""

import logging
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from respraft.commands.internal import OLD_NAMES, REPLICATED, parse_setting, refused
from respraft.config import Config, ConfigError
from respraft.engine.acl.users import DEFAULT
from respraft.engine.catalog.definition import ADMIN, LOADING, NO_SCRIPT, STALE, Args, command
from respraft.engine.catalog.documentation import help_reply
from respraft.engine.parsing.glob import compile_glob
from respraft.keyspace.settings import has_setting
from respraft.resp.errors import ReplyError, quoted, syntax_error
from respraft.resp.replies import OK, Reply
from respraft.runtime.deferred import Deferred
from respraft.server.commands.acl import change_shared, rule_changes
from respraft.server.commands.settings import SETTINGS, rewrite
from respraft.server.commands.shared_state import wait_to_show, when_current
from respraft.server.commands.views import ClientView, LocalReply, Postponed, ServerView, after
from respraft.server.pubsub.keyspace_notifications import SETTING as NOTIFICATIONS
from respraft.server.pubsub.keyspace_notifications import present_setting, to_number

_IF_SHARDED: Final = {"cluster-enabled": "yes", "databases": "1"}

_log: Final = logging.getLogger("respraft.server")

PASSWORD: Final = "requirepass"
"""Changes the password of the user `default` on all nodes, as ACL SETUSER does."""

_PATTERN_CHARACTERS: Final = b"*?["

_HELP: Final = (
    "GET <pattern>",
    "    Return parameters matching the glob-like <pattern> and their values.",
    "SET <directive> <value>",
    "    Set the configuration <directive> to <value>.",
    "REWRITE",
    "    Write the settings of this node into its configuration file.",
    "RESETSTAT",
    "    Reset statistics reported by the INFO command.",
)

PATTERNS_AT_ONCE: Final = 32
"""CONFIG GET compares so many with all names in one turn."""


@command("CONFIG|GET", arity=-3, flags=ADMIN | NO_SCRIPT | LOADING | STALE)
def get(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Return the settings whose names match one of the patterns."""
    names, patterns = _names(server), args[2:]
    if len(patterns) <= PATTERNS_AT_ONCE:
        return _get(server, _matching(names, patterns))
    wanted: dict[bytes, str] = {}
    done = Deferred()

    def work() -> Iterator[int]:
        try:
            for start in range(0, len(patterns), PATTERNS_AT_ONCE):
                if client.connected:
                    wanted.update(_matching(names, patterns[start : start + PATTERNS_AT_ONCE]))
                    yield PATTERNS_AT_ONCE * len(names)
        except ReplyError as error:
            done.resolve(error.caught())
        done.resolve(OK)

    server.long_work.add(work())
    return after(done, lambda reply: reply if isinstance(reply, ReplyError) else _get(server, wanted))


def _get(server: ServerView, wanted: dict[bytes, str]) -> LocalReply:
    is_own = all(name in SETTINGS and name != NOTIFICATIONS for name in wanted.values())
    if is_own or (wait := wait_to_show(server)) is None:
        return _values(server, wanted)
    return after(wait, lambda reply: reply if isinstance(reply, ReplyError) else _values(server, wanted))


@command("CONFIG|SET", arity=-4, flags=ADMIN | NO_SCRIPT | LOADING | STALE, differs=True)
def set_(server: ServerView, _client: ClientView, args: Args) -> LocalReply | Postponed:
    """Change settings, all or none. Some apply to all nodes, and many accept only their fixed value."""
    if len(args) % 2:
        raise syntax_error()
    changes = dict(zip(_checked(_names(server), args[2::2]), args[3::2], strict=True))
    if not _writes_for(server, changes):
        return _change_own(server, changes)
    change_own = partial(_change_own, server, changes)
    return when_current(server, lambda: change_shared(server, _writes_for(server, changes), change_own))


def _writes_for(server: ServerView, changes: dict[str, bytes]) -> list[Args]:
    """Check all changes. Return the commands for those that go through the log."""
    writes: list[Args] = []
    shared: Args = []
    for name, value in changes.items():
        if name == PASSWORD and server.machine.stores_users():
            rules = (b"resetpass", b">" + value) if value else (b"nopass",)
            writes += rule_changes(server, DEFAULT, rules)
        elif name in SETTINGS:
            config = SETTINGS[name].change(name, value, server.config)
            if name == NOTIFICATIONS and name in server.machine.settings():
                shared += [name.encode(), b"%d" % to_number(config.client.notify_keyspace_events)]
        else:
            known_name = OLD_NAMES.get(name, name)
            shared += [known_name.encode(), b"%d" % parse_setting(name, value, REPLICATED[known_name])]
    if shared:
        writes.append([b"CONFIG", b"SET", *shared])
    return writes


@command("CONFIG|REWRITE", arity=2, flags=ADMIN | NO_SCRIPT | LOADING | STALE, differs=True)
def rewrite_(server: ServerView, _client: ClientView, _args: Args) -> LocalReply:
    """Write the settings of this node into its TOML file."""
    config = _present_config(server)
    if config.redis.has_file:
        raise ReplyError(
            "ERR",
            "Rewriting config file: a node does not change a redis.conf. Edit it, or change to the TOML that "
            "`respraft server FILE --check` prints",
        )
    if config.file is None:
        raise ReplyError("ERR", "The server is running without a config file")
    return server.groups.later(_rewrite(server, config, config.file))


async def _rewrite(server: ServerView, config: Config, path: Path) -> Reply:
    keys = [key for setting in SETTINGS.values() for key in setting.keys]
    values = {key: getattr(config.client, key) for key in keys}
    try:
        await server.admin.config_file.call(lambda: rewrite(path, "client", values))
        if server.admin.persistence.dumps and server.admin.persistence.dumps.file.may_renew:
            await server.admin.config_file.call(
                lambda: rewrite(path, "storage", {"save": config.storage.save})
            )
    except (OSError, ConfigError) as error:
        _log.error("CONFIG REWRITE cannot write %s: %s", config.file, error)
        raise ReplyError("ERR", f"Rewriting config file: {error}") from None
    for key in dict.fromkeys(keys):
        origin = config.origins.get(f"client.{key}", str(config.file))
        if origin != str(config.file):
            _log.warning(
                "CONFIG REWRITE has saved client.%s, but %s wins over the file at a start", key, origin
            )
    return OK


@command("CONFIG|RESETSTAT", arity=2, flags=ADMIN | NO_SCRIPT | LOADING | STALE)
def resetstat(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Let the counters of INFO begin at 0 again."""
    server.stats.reset()
    return OK


@command("CONFIG|HELP", arity=2, flags=LOADING | STALE)
def help_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Explain the subcommands."""
    return help_reply("CONFIG", _HELP, server.compat)


def _names(server: ServerView) -> list[str]:
    """Return the names of all settings, sorted."""
    stored, compat = server.machine.settings(), server.compat
    shared = [name for name in (*REPLICATED, *OLD_NAMES) if OLD_NAMES.get(name, name) in stored]
    return sorted([*SETTINGS, *[name for name in shared if has_setting(name, compat)]])


def _matching(names: list[str], patterns: Args) -> dict[bytes, str]:
    """Return the settings that CONFIG GET must show, by the names that the reply has for them."""
    found: dict[bytes, str] = {}
    for pattern in patterns:
        if any(character in _PATTERN_CHARACTERS for character in pattern):
            matches = compile_glob(pattern.lower())
            found |= {name.encode(): name for name in names if matches(name.encode())}
        elif quoted(pattern).lower() in names:
            found[pattern] = quoted(pattern).lower()  # Redis repeats what the client has written.
    return found


def _present_config(server: ServerView) -> Config:
    """Return the node's configuration with the `notify-keyspace-events` of the whole cluster."""
    config = server.config
    letters = present_setting(server.machine.settings(), config.client)
    return replace(config, client=replace(config.client, notify_keyspace_events=letters))


def _values(server: ServerView, wanted: dict[bytes, str]) -> Reply:
    config, shared = _present_config(server), server.machine.settings()

    def value(name: str) -> object:
        if name in _IF_SHARDED and server.slots is not None:
            return _IF_SHARDED[name]
        return SETTINGS[name].show(config) if name in SETTINGS else shared[OLD_NAMES.get(name, name)]

    return {shown: str(value(name)).encode() for shown, name in wanted.items()}


def _checked(names: list[str], args: Args) -> list[str]:
    """Return the names of the settings that CONFIG SET must change."""
    found: list[str] = []
    for arg in args:
        name = quoted(arg).lower()
        if name not in names:
            text = f"Unknown option or number of arguments for CONFIG SET - '{quoted(arg)}'"
            raise ReplyError("ERR", text)
        if name in found:
            raise refused(quoted(arg), "duplicate parameter")
        found.append(name)
    return found


def _change_own(server: ServerView, changes: dict[str, bytes]) -> Reply:
    """Change the settings of this node. All values have been checked."""
    config = server.config
    for name, value in changes.items():
        if name in SETTINGS and name != PASSWORD:
            config = SETTINGS[name].change(name, value, config)
    server.reconfigure(config)
    return OK
