"""CONFIG: show and change settings, under Redis's names.

Some settings belong to the whole cluster: their changes go through the log (`commands/settings.py`). The
other ones belong to this node (`settings.py`). They last until the node stops.
"""

import logging
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from respraft.commands.definition import ADMIN, LOADING, NO_SCRIPT, STALE, Args, command
from respraft.commands.glob import compile_glob
from respraft.commands.help import help_reply
from respraft.commands.settings import OLD_NAMES, REPLICATED, parse_setting, refused
from respraft.commands.users import DEFAULT
from respraft.config import Config, ConfigError
from respraft.config_rewrite import rewrite
from respraft.raft.message import NOBODY
from respraft.resp.errors import ReplyError, quoted, syntax_error
from respraft.resp.replies import OK, Reply
from respraft.server.deferred import Deferred
from respraft.server.key_events import SETTING as KEY_EVENTS
from respraft.server.key_events import present_setting, to_number
from respraft.server.local.acl import set_rules
from respraft.server.local.settings import SETTINGS
from respraft.server.local.status import NodeState
from respraft.server.local.view import Ask, ClientView, LocalReply, ServerView

_log: Final = logging.getLogger("respraft.server")

PASSWORD: Final = "requirepass"
"""Changes the password of the user `default` on all nodes, as ACL SETUSER does."""

KEY_EVENTS_LEVEL: Final = 2
"""Feature level from which `notify-keyspace-events` concerns all nodes."""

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


@command("CONFIG|GET", arity=-3, flags=ADMIN | NO_SCRIPT | LOADING | STALE)
def get(server: ServerView, _client: ClientView, args: Args) -> LocalReply:
    """Return the settings whose names match one of the patterns."""
    wanted = _matching(_names(server), args[2:])
    if all(name in SETTINGS for name in wanted.values()) or not _has_leader(server):
        return _values(server, wanted)
    # Behind a barrier, the node knows all changes that were acknowledged before it.
    return Ask(lambda _replies: _values(server, wanted))


@command("CONFIG|SET", arity=-4, flags=ADMIN | NO_SCRIPT | LOADING | STALE)
def set_(server: ServerView, _client: ClientView, args: Args) -> LocalReply:
    """Change settings, all or none."""
    if len(args) % 2:
        raise syntax_error()
    changes = dict(zip(_checked(_names(server), args[2::2]), args[3::2], strict=True))
    writes: list[Args] = []
    shared: Args = []
    for name, value in changes.items():
        if name == PASSWORD and server.settings():
            rules = (b"resetpass", b">" + value) if value else (b"nopass",)
            writes += set_rules(server, DEFAULT, rules).writes
        elif name in SETTINGS:
            config = SETTINGS[name].change(name, value, server.node_config)
            if (
                name == KEY_EVENTS
                and server.settings()
                and server.raft_status().feature_level >= KEY_EVENTS_LEVEL
            ):
                shared += [name.encode(), b"%d" % to_number(config.client.notify_keyspace_events)]
        else:
            known_name = OLD_NAMES.get(name, name)
            shared += [known_name.encode(), b"%d" % parse_setting(name, value, REPLICATED[known_name])]
    if shared:
        writes.append([b"CONFIG", b"SET", *shared])
    if not writes:
        return _change_own(server, changes)

    def finish(replies: Sequence[Reply]) -> Reply | Deferred:
        refusal = next((reply for reply in replies if isinstance(reply, ReplyError)), None)
        return refusal or server.when_all_know(_change_own(server, changes))

    return Ask(finish, writes=writes)


@command("CONFIG|REWRITE", arity=2, flags=ADMIN | NO_SCRIPT | LOADING | STALE)
def rewrite_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Write the settings that belong to this node into its configuration file."""
    config = _present_config(server)
    if config.file is None:
        raise ReplyError("ERR", "The server is running without a config file")
    keys = [key for setting in SETTINGS.values() for key in setting.keys]
    try:
        rewrite(config.file, "client", {key: getattr(config.client, key) for key in keys})
    except (OSError, ConfigError) as error:
        _log.error("CONFIG REWRITE cannot write %s: %s", config.file, error)
        raise ReplyError("ERR", f"Rewriting config file: {error}") from None
    return OK


@command("CONFIG|RESETSTAT", arity=2, flags=ADMIN | NO_SCRIPT | LOADING | STALE)
def resetstat(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Let the counters of INFO begin at 0 again."""
    server.reset_counters()
    return OK


@command("CONFIG|HELP", arity=2, flags=LOADING | STALE)
def help_(_server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Explain the subcommands."""
    return help_reply("CONFIG", _HELP)


def _has_leader(server: ServerView) -> bool:
    status = server.raft_status()
    return status.state is NodeState.UP and status.leader_id != NOBODY


def _names(server: ServerView) -> list[str]:
    """Return the names of all settings, sorted."""
    shared = [*REPLICATED, *OLD_NAMES] if server.settings() else []
    return sorted([*SETTINGS, *shared])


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
    """Return the node's configuration with the key events that the whole cluster publishes."""
    config = server.node_config
    letters = present_setting(server.settings(), config.client)
    return replace(config, client=replace(config.client, notify_keyspace_events=letters))


def _values(server: ServerView, wanted: dict[bytes, str]) -> Reply:
    config, shared = _present_config(server), server.settings()
    return {
        shown: str(
            SETTINGS[name].show(config) if name in SETTINGS else shared[OLD_NAMES.get(name, name)]
        ).encode()
        for shown, name in wanted.items()
    }


def _checked(names: list[str], words: Args) -> list[str]:
    """Return the names of the settings that CONFIG SET must change."""
    found: list[str] = []
    for word in words:
        name = quoted(word).lower()
        if name not in names:
            text = f"Unknown option or number of arguments for CONFIG SET - '{quoted(word)}'"
            raise ReplyError("ERR", text)
        if name in found:
            raise refused(quoted(word), "duplicate parameter")
        found.append(name)
    return found


def _change_own(server: ServerView, changes: dict[str, bytes]) -> Reply:
    """Change the settings of this node. All values have been checked."""
    config = server.node_config
    for name, value in changes.items():
        if name in SETTINGS and name != PASSWORD:
            config = SETTINGS[name].change(name, value, config)
    server.reconfigure(config)
    return OK
