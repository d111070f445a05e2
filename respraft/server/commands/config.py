"""CONFIG: show and change settings, under Redis's names.

Some settings belong to the whole cluster: their changes go through the log (`commands/internal.py`). The
other ones belong to this node (`config.py`). They last until the node stops.
"""

import logging
import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn

import tomlkit

from respraft.commands.internal import INT32_MAX, OLD_NAMES, REPLICATED, Limits, parse_setting, refused
from respraft.compat import at_level
from respraft.config import KEY_EVENT_LETTERS, Config, ConfigError, parse_address
from respraft.config.loader import parse
from respraft.engine.acl_users import DEFAULT
from respraft.engine.definition import ADMIN, LOADING, NO_SCRIPT, STALE, Args, command
from respraft.engine.documentation import help_reply
from respraft.engine.glob import compile_glob
from respraft.keyspace.record import DATABASES
from respraft.raft.message import NOBODY
from respraft.resp.errors import ReplyError, quoted, syntax_error
from respraft.resp.replies import OK, Reply
from respraft.server.commands.acl import set_rules
from respraft.server.commands.views import Ask, ClientView, LocalReply, ServerView
from respraft.server.pubsub.keyspace_notifications import SETTING as KEY_EVENTS
from respraft.server.pubsub.keyspace_notifications import normal_form, present_setting, to_number
from respraft.server.runtime.deferred import Deferred
from respraft.server.stats.status import NodeState
from respraft.storage.directory import new_file

# The settings of this node that CONFIG GET shows and CONFIG SET may change, under Redis's names.
#
# Redis has settings for things that are always the same here. CONFIG SET accepts their present value, so that
# programs which set them work. It refuses other values, and says why.
#
# A new setting needs one line in `SETTINGS`. Settings of the whole cluster are in `commands/internal.py`.


_DURABLE: Final = "every write is on disk before its reply, and nothing else is possible"
_ENDS: Final = "each script ends within a second, so other clients never wait longer, and nobody need stop it"
_MAJORITY: Final = "a majority of the nodes has each write before its reply"
_NO_EVICTION: Final = "keys are never evicted. Give keys a deadline instead, for example with SET and EX"
_IN_FILE: Final = "change it in the configuration file of this node, and start the node again"
_SHARED_LIMIT: Final = (
    "only the class pubsub has limits of its own. Other clients share client.output_buffer_bytes_max, which "
    "is in the configuration file"
)

_SUBSCRIBER_KEYS: Final = ("subscriber_bytes_max", "subscriber_soft_bytes_max", "subscriber_soft_s")
_SIZE: Final = Limits(0, 1 << 64, is_size=True)


class Setting(NamedTuple):
    """One setting."""

    show: Callable[[Config], str | int]
    """Returns the present value."""
    change: Callable[[str, bytes, Config], Config]
    """Takes the setting's name, a new value and the present configuration. Returns the configuration with the
    new value, or raises ReplyError."""
    keys: tuple[str, ...] = ()
    """The keys in the section [client] that CONFIG REWRITE writes."""


def _fixed(show: Callable[[Config], str | int], reason: str = _IN_FILE) -> Setting:
    """Describe a setting that only has its present value."""

    def change(name: str, value: bytes, config: Config) -> Config:
        if value.lower() != str(show(config)).encode().lower():
            raise refused(name, reason)
        return config

    return Setting(show, change)


def _always(value: str | int, reason: str) -> Setting:
    return _fixed(lambda _config: value, reason)


def _immutable(value: str | int) -> Setting:
    """Describe a setting that Redis cannot change either, not even to its present value."""

    def change(name: str, _value: bytes, _config: Config) -> NoReturn:
        raise refused(name, "can't set immutable config")

    return Setting(lambda _config: value, change)


def _client_number(key: str, limits: Limits) -> Setting:
    """Describe a number that is `key` in the section [client] of the configuration."""

    def change(name: str, value: bytes, config: Config) -> Config:
        return _with_client(config, name, **{key: parse_setting(name, value, limits)})

    return Setting(lambda config: getattr(config.client, key), change, (key,))


def _with_client(config: Config, name: str, **values: Any) -> Config:
    try:
        return replace(config, client=replace(config.client, **values))
    except ConfigError as error:
        raise refused(name, str(error)) from None


def _change_key_events(name: str, value: bytes, config: Config) -> Config:
    letters = value.decode("latin-1")
    if not set(letters) <= set(KEY_EVENT_LETTERS):
        raise refused(name, f"Invalid event class character. Use '{KEY_EVENT_LETTERS}'.")
    return _with_client(config, name, notify_keyspace_events=letters)


def _change_memory(name: str, value: bytes, config: Config) -> Config:
    if parse_setting(name, value, _SIZE):
        raise refused(name, "data is limited by the disk and not by memory, so only 0 is possible")
    return config


def _show_output_limits(config: Config) -> str:
    hard, soft, seconds = (getattr(config.client, key) for key in _SUBSCRIBER_KEYS)
    return f"normal 0 0 0 slave 0 0 0 pubsub {hard} {soft} {seconds}"


def _change_output_limits(name: str, value: bytes, config: Config) -> Config:
    """Take four words for each class of clients: its name, hard limit, soft limit and seconds."""
    words = value.split()
    if len(words) % 4:
        raise refused(name, "Wrong number of arguments in buffer limit configuration.")
    for start in range(0, len(words), 4):
        kind, *numbers = words[start : start + 4]
        if kind.lower() not in (b"normal", b"slave", b"replica", b"pubsub"):
            raise refused(name, "Invalid client class specified in buffer limit configuration.")
        try:
            limits = list(map(partial(parse_setting, name), numbers, (_SIZE, _SIZE, Limits(0, INT32_MAX))))
        except ReplyError:
            reason = "Error in hard, soft or soft_seconds setting in buffer limit configuration."
            raise refused(name, reason) from None
        if kind.lower() == b"pubsub":
            config = _with_client(config, name, **dict(zip(_SUBSCRIBER_KEYS, limits, strict=True)))
        elif any(limits):
            raise refused(name, _SHARED_LIMIT)
    return config


SETTINGS: Final = {
    "acllog-max-len": _client_number("acl_log_max", Limits(0, 100_000)),
    "appendfsync": _always("always", _DURABLE),
    "appendonly": _always("yes", _DURABLE),
    "bind": _fixed(lambda config: parse_address(config.client.listen)[0]),
    "busy-reply-threshold": _always(5000, _ENDS),
    "client-output-buffer-limit": Setting(_show_output_limits, _change_output_limits, _SUBSCRIBER_KEYS),
    "client-query-buffer-limit": _fixed(lambda config: config.client.query_buffer_bytes_max),
    "cluster-enabled": _immutable("no"),  # Clients would use the protocol of Redis Cluster.
    "daemonize": _immutable("no"),
    "databases": _immutable(DATABASES),
    "dir": _fixed(lambda config: str(config.node.data_dir)),
    "io-threads": _immutable(1),
    "latency-monitor-threshold": _client_number("latency_threshold_ms", Limits(0, INT32_MAX)),
    "lua-time-limit": _always(5000, _ENDS),
    "maxclients": _client_number("max_clients", Limits(1, (1 << 32) - 1)),
    "maxmemory": Setting(lambda _config: 0, _change_memory),
    "maxmemory-clients": _always(0, _NO_EVICTION),
    "maxmemory-eviction-tenacity": _always(10, _NO_EVICTION),
    "maxmemory-policy": _always("noeviction", _NO_EVICTION),
    "maxmemory-samples": _always(5, _NO_EVICTION),
    "min-replicas-to-write": _always(0, _MAJORITY),
    "min-slaves-to-write": _always(0, _MAJORITY),
    "notify-keyspace-events": Setting(
        lambda config: normal_form(config.client.notify_keyspace_events),
        _change_key_events,
        ("notify_keyspace_events",),
    ),
    "port": _fixed(lambda config: parse_address(config.client.listen)[1]),
    "protected-mode": _fixed(lambda config: "no" if config.client.trust_network else "yes"),
    "proto-max-bulk-len": _fixed(lambda config: config.client.bulk_bytes_max),
    "replicaof": _immutable(""),
    "requirepass": _fixed(lambda config: "(hidden)" if config.client.requirepass else ""),
    "save": _always("", "every write is on disk before its reply, so there are no snapshots by time"),
    "slowlog-log-slower-than": _client_number("slowlog_slower_than_us", Limits(-1, INT32_MAX)),
    "slowlog-max-len": _client_number("slowlog_max", Limits(0, 100_000)),
    "slaveof": _immutable(""),
    "timeout": _client_number("idle_timeout_s", Limits(0, INT32_MAX)),
    "tracking-table-max-keys": _client_number("tracking_keys_max", Limits(0, 1 << 40)),
}
"""The settings by name, sorted. Those that have no meaning here are missing."""


# Write settings into the configuration file. Comments and everything else in it stay as they are.


def rewrite(path: Path, section: str, values: Mapping[str, Any]) -> None:
    """Write those values of a section that differ from the ones in the file.

    Raises:
        OSError: The file or its directory cannot be written.
        ConfigError: Somebody has changed the file, and it cannot be used any more.
    """
    path = path.resolve()  # A symbolic link stays one.
    text = path.read_text(encoding="utf-8")
    present = getattr(parse(text), section)
    changed = {key: value for key, value in values.items() if value != getattr(present, key)}
    if not changed:
        return
    document = tomlkit.parse(text)
    document.setdefault(section, tomlkit.table()).update(changed)
    with new_file(path) as file:
        os.fchmod(file.fileno(), path.stat().st_mode)
        file.write(document.as_string().encode())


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


@command("CONFIG|GET", arity=-3, flags=ADMIN | NO_SCRIPT | LOADING | STALE)
def get(server: ServerView, _client: ClientView, args: Args) -> LocalReply:
    """Return the settings whose names match one of the patterns."""
    wanted = _matching(_names(server), args[2:])
    if all(name in SETTINGS for name in wanted.values()) or not _has_leader(server):
        return _values(server, wanted)
    # Behind a barrier, the node knows all changes that were acknowledged before it.
    return Ask(lambda _replies: _values(server, wanted))


@command("CONFIG|SET", arity=-4, flags=ADMIN | NO_SCRIPT | LOADING | STALE, differs=True)
def set_(server: ServerView, _client: ClientView, args: Args) -> LocalReply:
    """Change settings, all or none. Some apply to all nodes, and many accept only their fixed value."""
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
            config = SETTINGS[name].change(name, value, server.config)
            if (
                name == KEY_EVENTS
                and server.settings()
                and at_level(server.stats.raft_status().feature_level).replicates_notification_setting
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
        return refusal or server.replica_waits.wait_for_all(_change_own(server, changes))

    return Ask(finish, writes=writes)


@command("CONFIG|REWRITE", arity=2, flags=ADMIN | NO_SCRIPT | LOADING | STALE, differs=True)
def rewrite_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Write the settings of this node into its TOML file."""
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
    server.stats.reset()
    return OK


@command("CONFIG|HELP", arity=2, flags=LOADING | STALE)
def help_(_server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Explain the subcommands."""
    return help_reply("CONFIG", _HELP)


def _has_leader(server: ServerView) -> bool:
    status = server.stats.raft_status()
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
    config = server.config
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
    config = server.config
    for name, value in changes.items():
        if name in SETTINGS and name != PASSWORD:
            config = SETTINGS[name].change(name, value, config)
    server.reconfigure(config)
    return OK
