"""Finds the masters of a running source: one server, the master of a Sentinel, or those of a Redis Cluster.

A failover changes the server of a shard. The slots of a shard must stay: a key that moves is a DEL in one
replication stream and a RESTORE in another, and nothing orders the two.
"""

import re
import time
from collections.abc import Sequence
from contextlib import suppress
from threading import Lock
from typing import Any, Final, NamedTuple

from msgspec import structs

from respraft.config.values import ConfigError
from respraft.keyspace.shard_map import SLOTS
from respraft.keyspace.slots import slot_of
from respraft.net.client import (
    CONNECT_S,
    Connection,
    Server,
    ServerError,
    ServerFailed,
    ServerRefused,
    WrongServer,
    fields_of,
    text_of,
)

ALL_SLOTS: Final = (1 << SLOTS) - 1
"""A set of slots has one bit for each."""

ABSENT_S: Final = 30.0
SENTINEL_ABSENT_S: Final = 60.0
"""How long a master may be unreachable. By default, Sentinel waits 30 s before it begins a failover."""

AGREE_S: Final = 5.0
RETRY_S: Final = 0.2
"""How long, and how often, to ask a Redis Cluster whose nodes do not agree yet."""

_USE_A_FILE: Final = (
    "If the server does not allow replicas, stop its writers, get an RDB file with BGSAVE or from its "
    "provider's backup, and import that file"
)


class SourceChanged(ServerFailed):
    """The import cannot go on, however long it waits."""


class Shard:
    """A master, and the keys that it serves."""

    def __init__(self, source: Source, server: Server, slots: int = ALL_SLOTS) -> None:
        self.source: Final = source
        self.server = server
        """As of the last `Source.refresh`."""
        self.slots: Final = slots

    def has(self, key: bytes) -> bool:
        """Tell whether clients find this key here."""
        return self.slots == ALL_SLOTS or bool(self.slots >> slot_of(key) & 1)


class Source:
    """One server. Several threads may use it."""

    absent_s = ABSENT_S

    def __init__(self, server: Server) -> None:
        self.name = server.address
        """For messages."""
        self.shards = [Shard(self, server)]
        self.has_relative_ttls = False
        """Before Redis 7, the replication stream has TTLs in place of expire times."""
        self._connections: dict[str, Connection] = {}
        self._lock = Lock()

    def close(self) -> None:
        for connection in list(self._connections.values()):
            connection.close()

    def refresh(self) -> None:
        """Find the present master of each shard.

        Raises:
            SourceChanged: A slot has moved.
            ServerFailed: The masters may be others.
        """

    def ask(self, server: Server, *args: str) -> Any:
        """Return the reply of a server of the source, which may be an error. Raises ServerFailed."""
        with self._lock:
            if (kept := self._connections.pop(server.address, None)) is not None:
                with suppress(ServerFailed):  # The server may have closed an idle connection.
                    return self._ask(kept, args)
            return self._ask(Connection(server, silence_s=CONNECT_S), args)

    def demand(self, server: Server, *args: str) -> Any:
        """Return what `ask` does. Raises ServerRefused for an error."""
        if isinstance(reply := self.ask(server, *args), ServerError):
            raise refusal(server, args, reply)
        return reply

    def replication(self, server: Server) -> dict[str, str]:
        """Return INFO replication, which has `master_repl_offset`. Raises ServerFailed."""
        info = _info(self.demand(server, "INFO", "replication"))
        if not info.get("master_repl_offset", "").isdigit():
            raise ServerRefused(f"{server.address} does not tell its replication offset. {_USE_A_FILE}")
        return info

    def memory(self, server: Server) -> dict[str, str]:
        """Return INFO memory, as far as the user may ask. Raises ServerFailed."""
        return _info(self.ask(server, "INFO", "memory"))

    def databases(self) -> set[int]:
        """Return those that have keys, as far as the user may ask. Raises ServerFailed."""
        replies = [text_of(self.ask(shard.server, "INFO", "keyspace")) for shard in self.shards]
        return {int(number) for reply in replies for number in re.findall(r"db(\d+):keys=[1-9]", reply)}

    def _ask(self, connection: Connection, args: Sequence[str]) -> Any:
        try:
            reply = connection.ask(args)
        except BaseException:
            connection.close()
            raise
        self._connections[connection.server.address] = connection
        return reply


class _Watched(Source):
    """The master that Sentinels name."""

    absent_s = SENTINEL_ABSENT_S

    def __init__(self, sentinel: Server, login: Server, name: str | None) -> None:
        super().__init__(sentinel)
        self._login = login
        self._sentinels = [sentinel]
        self._name = name or ""

    def find(self) -> None:
        [sentinel] = self._sentinels
        names = [text_of(fields_of(each)["name"]) for each in self.demand(sentinel, "SENTINEL", "MASTERS")]
        if not self._name and len(names) == 1:
            [self._name] = names
        if self._name not in names:
            remedy = "Choose one with --master-name" if names else "Name another Sentinel, or the master"
            watched = ", ".join(sorted(names)) or "no master"
            raise ConfigError(f"the Sentinel at {sentinel.address} monitors {watched}. {remedy}")
        others = self.ask(sentinel, "SENTINEL", "SENTINELS", self._name)
        for other in map(fields_of, others if isinstance(others, list) else ()):
            self._sentinels.append(_announced(sentinel, text_of(other["ip"]), int(other["port"])))
        self.refresh()
        self.name = f"the master {self._name}"

    def refresh(self) -> None:
        [shard], errors = self.shards, []
        for sentinel in self._sentinels:
            try:
                place = self.demand(sentinel, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", self._name)
            except ServerFailed as error:
                errors.append(str(error))
                continue
            if not place:
                errors.append(f"{sentinel.address} no longer monitors it")
                continue
            self._sentinels = [sentinel, *[each for each in self._sentinels if each is not sentinel]]
            host, port = text_of(place[0]), int(place[1])
            if (host, port) != (shard.server.host, shard.server.port):
                shard.server = _announced(self._login, host, port)
            return
        raise ServerFailed(f"no Sentinel names the master {self._name}: {'; '.join(errors)}")


class _Node(NamedTuple):
    """A line of CLUSTER NODES."""

    host: str
    port: int
    hostname: str
    flags: list[str]
    epoch: int
    slots: int
    open_slots: int
    """Those that are migrating or importing. A node tells only its own."""


class _Sharded(Source):
    """A Redis Cluster."""

    def __init__(self, seed: Server) -> None:
        super().__init__(seed)
        self.name = f"the Redis Cluster of {seed.address}"
        self._seed = seed
        self._nodes: list[_Node] = []
        self._servers: dict[tuple[str, int], Server] = {}

    def find(self) -> None:
        end_s = time.monotonic() + AGREE_S
        while True:
            self._nodes = self._view_of(self._seed)
            masters = [node for node in self._nodes if node.slots]
            if not masters:
                raise ServerRefused(f"{self.name} has no slots. Name a node that has joined the cluster")
            if len(masters) == 1 and "myself" in masters[0].flags:  # It may not know its own address.
                self._servers[masters[0].host, masters[0].port] = self._seed
            self.shards = [Shard(self, self._server_of(node), node.slots) for node in masters]
            try:
                self.refresh()
                return
            except SourceChanged:
                if time.monotonic() > end_s:
                    raise
            time.sleep(RETRY_S)

    def refresh(self) -> None:
        """Ask all masters: one that is cut off does not know of its successor, nor of a new shard."""
        views: list[list[_Node]] = []
        errors: dict[str, ServerFailed] = {}
        asked: set[str] = set()
        for role in ("master", "slave"):
            for node in self._nodes:
                if role in node.flags and {"fail", "handshake", "noaddr"}.isdisjoint(node.flags):
                    server = self._server_of(node)
                    try:
                        views.append(self._view_of(server))
                        asked.add(server.address)
                    except ServerFailed as error:
                        errors[server.address] = error
            if all(shard.server.address in asked for shard in self.shards):
                break
        self._adopt(views)
        for shard in self.shards:
            if (address := shard.server.address) in errors:
                raise errors[address]
            if address not in asked:
                views.append(self._view_of(shard.server))
                self._adopt(views)

    def _adopt(self, views: list[list[_Node]]) -> None:
        nodes = [node for view in views for node in view]
        known = {shard.slots for shard in self.shards}
        for node in nodes:
            if node.open_slots:
                raise slot_moves(self, node.open_slots)
            if node.slots and node.slots not in known:
                changes = [node.slots ^ before for before in (0, *known)]
                raise slot_moves(self, min(changes, key=int.bit_count))
        for shard in self.shards if nodes else ():
            claims = [node for node in nodes if node.slots == shard.slots]
            if not claims:
                raise slot_moves(self, shard.slots)
            shard.server = self._server_of(max(claims, key=lambda node: node.epoch))
        self._nodes = list({(node.host, node.port): node for node in nodes}.values()) or self._nodes

    def _view_of(self, server: Server) -> list[_Node]:
        lines = text_of(self.demand(server, "CLUSTER", "NODES")).splitlines()
        try:
            return [_node(line.split()) for line in lines if line]
        except ValueError, IndexError:
            raise ServerRefused(f"{server.address} has an unknown form of CLUSTER NODES") from None

    def _server_of(self, node: _Node) -> Server:
        if (place := (node.host, node.port)) not in self._servers:
            self._servers[place] = _announced(self._seed, *place, node.hostname)
        return self._servers[place]


def open_source(seed: Server, login: Server, master_name: str | None = None) -> Source:
    """Return the source that an address leads to. Raises ServerFailed and ConfigError.

    Args:
        seed: A server, a Sentinel, or a node of a Redis Cluster.
        login: How to log in to the master of a Sentinel.
        master_name: Needed if the Sentinel monitors several masters.
    """
    mode = identity_of(seed)[0]
    if master_name is not None and mode != "sentinel":
        raise ConfigError(f"{seed.address} is no Sentinel. Name a Sentinel, or leave out --master-name")
    source = Source(seed)
    try:
        if mode in ("sentinel", "cluster"):
            source = _Sharded(seed) if mode == "cluster" else _Watched(seed, login, master_name)
            source.find()
        source.has_relative_ttls = any(identity_of(shard.server)[1] < 7 for shard in source.shards)
    except BaseException:
        source.close()
        raise
    return source


def identity_of(server: Server) -> tuple[str, int]:
    """Return the mode and the major version of a server. No ACL rule forbids HELLO."""
    with Connection(server) as connection:
        if isinstance(reply := connection.ask(["HELLO", 2]), list):
            facts = {name: text_of(value) for name, value in fields_of(reply).items()}
        elif isinstance(reply := connection.ask(["INFO", "server"]), ServerError):
            raise refusal(server, ["INFO"], reply)
        else:
            facts = {re.sub("^(redis|server)_", "", name): value for name, value in _info(reply).items()}
    major = facts.get("version", "").partition(".")[0]
    return facts.get("mode", ""), int(major) if major.isdigit() else 0


def slot_moves(source: Source, slots: int = 0) -> SourceChanged:
    """Return the error for a resharding. It names the first of the slots, if they are known."""
    which = f"slot {(slots & -slots).bit_length() - 1}" if slots else "a slot"
    return SourceChanged(
        f"{which} of {source.name} is moving or has moved, which an import cannot follow. Wait until the "
        "resharding has ended; `redis-cli --cluster fix` ends one that was interrupted"
    )


def refusal(server: Server, args: Sequence[str], error: Exception) -> ServerRefused:
    """Return the error for a command that a source refuses, with the remedy."""
    has_subcommand = args[0] in ("ACL", "CLUSTER", "CONFIG", "SENTINEL")
    words, text = args[: 1 + has_subcommand], str(error).partition(", with args beginning")[0]
    if text.startswith("NOPERM"):
        rules = "+" + "|".join(words).lower() if has_subcommand else "+psync +replconf +ping +info"
        remedy = f"Give the permission there: ACL SETUSER {server.user or 'default'} {rules}"
    elif text.startswith(("LOADING", "NOMASTERLINK", "MASTERDOWN", "BUSY")):
        remedy = "Try again when it is ready"
    else:
        remedy = "Leave out --copy-settings" if args[0] in ("ACL", "CONFIG") else _USE_A_FILE
    return ServerRefused(f"{server.address} refuses {' '.join(words)}: {text.rstrip('.')}. {remedy}")


def _info(reply: Any) -> dict[str, str]:
    return {name: value for name, _, value in [line.partition(":") for line in text_of(reply).splitlines()]}


def _node(words: list[str]) -> _Node:
    address, _, names = words[1].partition(",")
    host, _, port = address.partition("@")[0].rpartition(":")
    slots = open_slots = 0
    for word in words[8:]:
        if word.startswith("["):
            open_slots |= 1 << int(word[1:].partition("-")[0])
        else:
            first, _, last = word.partition("-")
            slots |= (2 << int(last or first)) - (1 << int(first))
    return _Node(
        host, int(port), names.partition(",")[0], words[2].split(","), int(words[6]), slots, open_slots
    )


def _announced(seed: Server, host: str, port: int, hostname: str = "") -> Server:
    """Return a server that `seed` has named. Its certificate may be for its own name, or that of `seed`."""
    server = structs.replace(seed, host=host or seed.host, port=port, path="", tls_name=hostname)
    if server.tls:
        try:
            Connection(server, silence_s=CONNECT_S).close()
        except WrongServer:
            return structs.replace(server, tls_name=seed.tls_name or seed.host)
        except ServerFailed:
            pass  # Whoever needs the server reports that.
    return server
