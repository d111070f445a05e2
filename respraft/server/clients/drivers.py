"""Drivers that the default replies mislead: one port is a master, a sentinel and a cluster node at once.

Released programs rely on each of these claims, so only the drivers in `STANDALONE` get other replies. For
those in `NEEDS`, the node logs the setting that helps.
"""

import logging
import re
from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

from respraft.config import REPLICA, ClientConfig

STANDALONE: Final = (b"SE.Redis", b"NRedisStack")
"""A client with one of these in its name or its library's name sees one plain Redis. StackExchange.Redis
would otherwise send its commands in turn to all addresses of CLUSTER NODES, and so out of order."""

OPENING_MS: Final = 5000
OPENING_MAX: Final = 8
"""The opening of a connection ends with its first command on keys, after this time, or at this length."""

_SETTING_UP: Final = (b"AUTH", b"HELLO", b"SELECT", b"CLIENT|", b"CONFIG|GET")
"""These depend on a driver's options, so an opening leaves them out."""

_REDISSON: Final = (b"PING", b"PING")
"""It gives no name, but opens each connection so."""

_LETTUCE_SUBSCRIBES: Final = [b"PSUBSCRIBE", b"*"]
_LETTUCE_OPENS: Final = frozenset((b"PING", b"PSUBSCRIBE"))
_LETTUCE_VERSION: Final = re.compile(rb"(\d{1,3})\.(\d{1,3})\.\d+\.RELEASE")
_LETTUCE_NAMES_CHANNELS: Final = (7, 8)
"""This version and later ones subscribe to the channels of Sentinel by name."""


class Need(NamedTuple):
    library: bytes
    opening: tuple[bytes, ...]
    """How it begins."""
    is_met: Callable[[ClientConfig], bool]
    text: str


NEEDS: Final = (
    *[
        Need(
            library,
            (),
            lambda config: not config.cluster_replies,
            f"uses {name}. Unless it has Sentinel or ForceSingleClient set, it chooses Cluster mode, and "
            "panics on `MGET a b`. Set client.cluster_replies = false on all nodes, or use `respraft proxy`",
        )
        for library, name in ((b"rueidis", "rueidis"), (b"valkey", "valkey-go"))
    ],
    Need(
        b"redis-rs",
        (b"ROLE",),
        lambda config: bool(config.sentinel_listen),
        "uses redis-rs, which refuses a sentinel that calls itself a master. For Sentinel mode, set "
        "client.sentinel_listen on all nodes, and give it these ports",
    ),
    Need(
        b"",
        (b"SENTINEL|MASTERS", b"INFO", b"INFO"),
        lambda _config: False,
        "looks like StackExchange.Redis without its name. With serviceName, give it the ports of "
        "client.sentinel_listen. Otherwise set client.standalone = true, so that its commands stay in order",
    ),
    Need(
        b"",
        (*_REDISSON, b"INFO", b"INFO"),
        lambda config: config.follower_role == REPLICA,
        "looks like Redisson with useReplicatedServers, which changes its master without end. "
        'Set client.follower_role = "replica" on all nodes, or use `respraft proxy`',
    ),
)

_log: Final = logging.getLogger("respraft.clients")


class Driver:
    """What a connection has shown of its driver."""

    __slots__ = ("is_opening", "is_redisson", "opening", "wants_standalone")

    def __init__(self) -> None:
        self.is_opening = True
        self.opening: tuple[bytes, ...] = ()
        """The names of its first commands."""
        self.is_redisson = False
        self.wants_standalone = False
        """It stays if the client takes another name."""


class Client(Protocol):
    driver: Driver
    name: bytes
    lib_name: bytes
    lib_version: bytes
    address: str
    created_ms: float


def may_be_lettuce_at_sentinel(client: Client, args: list[bytes]) -> bool:
    """Tell whether a connection's first subscription may be that of Lettuce's MasterReplica to a sentinel.

    That connection never asks for the master, and before Lettuce 6.3 it names no library. So each connection
    that sends the same commands counts.
    """
    if args != _LETTUCE_SUBSCRIBES or not _LETTUCE_OPENS.issuperset(client.driver.opening):
        return False
    if version := _LETTUCE_VERSION.match(client.lib_version):
        return (int(version[1]), int(version[2])) < _LETTUCE_NAMES_CHANNELS
    return not client.lib_name or b"lettuce" in client.lib_name.lower()


class Drivers:
    def __init__(self) -> None:
        self._unlogged = list(NEEDS)

    def note(self, client: Client, command: bytes, now_ms: float) -> None:
        """Learn from a local command that has run during the opening."""
        driver = client.driver
        driver.wants_standalone |= any(each in client.name or each in client.lib_name for each in STANDALONE)
        if command.startswith(_SETTING_UP):
            return
        driver.opening += (command,)
        driver.is_opening = len(driver.opening) < OPENING_MAX and now_ms - client.created_ms < OPENING_MS
        driver.is_redisson |= driver.is_opening and driver.opening == _REDISSON and not client.lib_name

    def advise(self, client: Client, config: ClientConfig) -> None:
        """Log the setting that a client with the default replies needs, once for each driver."""
        library, opening = client.lib_name.partition(b"(")[0], client.driver.opening
        for need in self._unlogged:
            if (
                library == need.library
                and opening[: len(need.opening)] == need.opening
                and not need.is_met(config)
            ):
                self._unlogged.remove(need)
                _log.warning("the client at %s %s", client.address, need.text)
                return
