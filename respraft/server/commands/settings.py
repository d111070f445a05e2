"""The settings of one node that CONFIG shows, changes and writes to the file, under Redis's names.

Redis has settings for things that are always the same here. CONFIG SET accepts their present value, so that
programs which set them work. It refuses other values, and says why.

A new setting needs one line in `SETTINGS`. Settings of the whole cluster are in `commands/internal.py`.
"""

import os
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn

import tomlkit

from respraft.commands.internal import INT32_MAX, Limits, parse_setting, refused
from respraft.config import KEY_EVENT_LETTERS, OFF, Config, ConfigError, parse_address
from respraft.config.conversion import converted
from respraft.config.file import text_of, values_in
from respraft.config.keys import KEYS
from respraft.config.open_files import shares
from respraft.config.schema import socket_mode
from respraft.keyspace.rows.record import DATABASES
from respraft.resp.errors import ReplyError
from respraft.server.pubsub.keyspace_notifications import normal_form
from respraft.storage.directory import new_file

_DURABLE: Final = "every write is on disk before its reply, and nothing else is possible"
_MAJORITY: Final = "a majority of the nodes has each write before its reply"
_NO_EVICTION: Final = "keys are never evicted. Give keys a TTL instead, for example with SET and EX"
_IN_FILE: Final = "change it in the configuration file or the flags of this node, and start the node again"
_SHARED_LIMIT: Final = (
    "only the class pubsub has limits of its own. Other clients share client.output_buffer_bytes_max, which "
    "is in the configuration of the node"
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
    return Setting(lambda _config: value, _never)


def _never(name: str, _value: bytes, _config: Config) -> NoReturn:
    raise refused(name, "can't set immutable config")


def tcp_address(config: Config) -> tuple[str, int]:
    """Return host and port for clients. The port is 0 if a node of the library has only a Unix socket."""
    return parse_address(config.client.listen) if config.client.listen else ("", 0)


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


def _change_notifications(name: str, value: bytes, config: Config) -> Config:
    letters = value.decode("latin-1")
    if not set(letters) <= set(KEY_EVENT_LETTERS):
        raise refused(name, f"Invalid event class character. Use '{KEY_EVENT_LETTERS}'.")
    return _with_client(config, name, notify_keyspace_events=letters)


def _change_latency_tracking(name: str, value: bytes, config: Config) -> Config:
    if value.lower() not in (b"yes", b"no"):
        raise refused(name, "argument must be 'yes' or 'no'")
    return _with_client(config, name, latency_tracking=value.lower() == b"yes")


def _change_percentiles(name: str, value: bytes, config: Config) -> Config:
    return _with_client(config, name, latency_percentiles=value.decode("latin-1"))


def percentiles(config: Config) -> list[str]:
    """Return the percentiles of `INFO latencystats`, without zeros at their end."""
    words = config.client.latency_percentiles.split()
    return [f"{float(word):f}".rstrip("0").rstrip(".") for word in words]


def _change_sanitizing(name: str, value: bytes, config: Config) -> Config:
    """Accept every value: the others only allow Redis to skip checks, and RESTORE never does."""
    if value.lower() not in (b"no", b"yes", b"clients"):
        raise refused(name, "argument(s) must be one of the following: no, yes, clients")
    return config


def _change_appendonly(name: str, value: bytes, config: Config) -> Config:
    """A Redis would start empty on a dump alone, once its redis.conf has this setting too."""
    if value.lower() != b"yes":
        raise refused(name, _DURABLE)
    replaces_redis = config.redis.has_file or config.storage.save
    return replace(config, storage=replace(config.storage, appendonly="yes")) if replaces_redis else config


def _change_save_points(name: str, value: bytes, config: Config) -> Config:
    points = " ".join(value.decode("latin-1").split())
    if points and not (config.storage.dbfilename or config.storage.save):
        raise refused(name, "every write is on disk before its reply. For a dump, set storage.dbfilename")
    try:
        return replace(config, storage=replace(config.storage, save=points))
    except ConfigError:
        raise refused(name, "Invalid save parameters") from None


def _change_max_clients(name: str, value: bytes, config: Config) -> Config:
    changed = _with_client(config, name, max_clients=parse_setting(name, value, Limits(1, (1 << 32) - 1)))
    room = shares().clients(config)
    if changed.client.max_clients > room:
        reason = (
            f"The operating system is not able to handle the specified number of clients, try with {room}"
        )
        raise refused(name, reason)
    return changed


def _change_memory(name: str, value: bytes, config: Config) -> Config:
    if parse_setting(name, value, _SIZE):
        raise refused(name, "data is limited by the disk and not by memory, so only 0 is possible")
    return config


def _show_output_limits(config: Config) -> str:
    hard, soft, seconds = (getattr(config.client, key) for key in _SUBSCRIBER_KEYS)
    return f"normal 0 0 0 slave 0 0 0 pubsub {hard} {soft} {seconds}"


def _change_output_limits(name: str, value: bytes, config: Config) -> Config:
    """Take four values for each class of clients: its name, hard limit, soft limit and seconds."""
    words = value.split()
    if len(words) % 4:
        raise refused(name, "Wrong number of arguments in buffer limit configuration.")
    for start in range(0, len(words), 4):
        kind, *numbers = words[start : start + 4]
        if kind.lower() not in (b"normal", b"slave", b"replica", b"pubsub"):
            raise refused(name, "Invalid client class specified in buffer limit configuration.")
        try:
            limits = list(
                map(partial(parse_setting, name), numbers, (_SIZE, _SIZE, Limits(0, INT32_MAX)), strict=False)
            )
        except ReplyError:
            reason = "Error in hard, soft or soft_seconds setting in buffer limit configuration."
            raise refused(name, reason) from None
        if kind.lower() == b"pubsub":
            config = _with_client(config, name, **dict(zip(_SUBSCRIBER_KEYS, limits, strict=True)))
        elif any(limits):
            raise refused(name, _SHARED_LIMIT)
    return config


_BUSY_REPLY: Final = _client_number("busy_reply_ms", Limits(0, (1 << 63) - 1))

SETTINGS: Final = {
    "aclfile": Setting(lambda config: config.client.acl_file, _never),
    "acllog-max-len": _client_number("acl_log_max", Limits(0, 100_000)),
    "aof-load-truncated": _fixed(lambda config: "yes" if config.storage.aof_load_truncated else "no"),
    "appenddirname": _fixed(lambda config: config.storage.appenddirname),
    "appendfilename": _fixed(lambda config: config.storage.appendfilename),
    "appendfsync": _always("always", _DURABLE),
    "appendonly": Setting(lambda _config: "yes", _change_appendonly),
    "bind": _fixed(lambda config: " ".join([tcp_address(config)[0], *config.client.more_hosts])),
    "busy-reply-threshold": _BUSY_REPLY,
    "client-output-buffer-limit": Setting(_show_output_limits, _change_output_limits, _SUBSCRIBER_KEYS),
    "client-query-buffer-limit": _fixed(lambda config: config.client.query_buffer_bytes_max),
    "cluster-enabled": _immutable("no"),  # Clients would use the protocol of Redis Cluster.
    "daemonize": _immutable("no"),
    "databases": _immutable(DATABASES),
    "dbfilename": _fixed(lambda config: config.storage.rdb_name),
    "dir": _fixed(lambda config: str(config.node.data_dir.absolute())),
    "io-threads": _immutable(1),
    "latency-monitor-threshold": _client_number("latency_threshold_ms", Limits(0, INT32_MAX)),
    "latency-tracking": Setting(
        lambda config: "yes" if config.client.latency_tracking else "no",
        _change_latency_tracking,
        ("latency_tracking",),
    ),
    "latency-tracking-info-percentiles": Setting(
        lambda config: " ".join(percentiles(config)), _change_percentiles, ("latency_percentiles",)
    ),
    "lua-time-limit": _BUSY_REPLY,
    "maxclients": Setting(lambda config: config.client.max_clients, _change_max_clients, ("max_clients",)),
    "maxmemory": Setting(lambda _config: 0, _change_memory),
    "maxmemory-clients": _always(0, _NO_EVICTION),
    "maxmemory-eviction-tenacity": _always(10, _NO_EVICTION),
    "maxmemory-policy": _always("noeviction", _NO_EVICTION),
    "maxmemory-samples": _always(5, _NO_EVICTION),
    "memory-bytes": _fixed(lambda config: config.node.memory_bytes),
    "min-replicas-to-write": _always(0, _MAJORITY),
    "min-slaves-to-write": _always(0, _MAJORITY),
    "notify-keyspace-events": Setting(
        lambda config: normal_form(config.client.notify_keyspace_events),
        _change_notifications,
        ("notify_keyspace_events",),
    ),
    "port": _fixed(lambda config: tcp_address(config)[1]),
    "protected-mode": _fixed(lambda config: "no" if config.client.trust_network else "yes"),
    "proto-max-bulk-len": _fixed(lambda config: config.client.bulk_bytes_max),
    "replicaof": _immutable(""),
    "requirepass": _fixed(lambda config: "(hidden)" if config.client.requirepass else ""),
    "sanitize-dump-payload": Setting(lambda _config: "yes", _change_sanitizing),
    "save": Setting(lambda config: config.storage.save, _change_save_points),
    "slowlog-log-slower-than": _client_number("slowlog_slower_than_us", Limits(-1, INT32_MAX)),
    "slowlog-max-len": _client_number("slowlog_max", Limits(0, 100_000)),
    "slaveof": _immutable(""),
    "timeout": _client_number("idle_timeout_s", Limits(0, INT32_MAX)),
    "tls-auth-clients": _fixed(lambda config: "yes" if config.tls.verify_clients else "no"),
    "tls-port": _fixed(lambda config: 0 if config.client.tls == OFF else tcp_address(config)[1]),
    "tracking-table-max-keys": _client_number("tracking_keys_max", Limits(0, 1 << 40)),
    "unixsocket": Setting(lambda config: config.client.unixsocket, _never),
    "unixsocketperm": Setting(lambda config: f"{socket_mode(config.client.unixsocketperm):o}", _never),
}
"""The settings by name, sorted. Those that have no meaning here are missing."""


def rewrite(path: Path, section: str, values: Mapping[str, Any]) -> None:
    """Write those values of a section that differ from those in the file. The rest of it stays as it is.

    Raises:
        OSError: The file or its directory cannot be written.
        ConfigError: Somebody has changed the file, and it cannot be used any more.
    """
    path = path.resolve()  # A symbolic link stays one.
    text, form = text_of(path)
    in_file = values_in(text)[0]
    changed = {}
    for name, value in values.items():
        key = KEYS[f"{section}.{name}"]
        assert not key.is_secret, "a secret from a flag or a variable must not get into the file"
        if value != (converted(key, in_file[str(key)]) if str(key) in in_file else key.field.default):
            changed[name] = value
    if not changed:
        return
    document = tomlkit.parse(text)
    document.setdefault(section, tomlkit.table()).update(changed)
    with new_file(path) as file:
        os.fchmod(file.fileno(), path.stat().st_mode)
        file.write(form.encode(document.as_string()))
