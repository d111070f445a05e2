"""The defaults that depend on other keys: the addresses, and whether a node founds a cluster."""

import contextlib
import fcntl
import ipaddress
import os
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from respraft.config.keys import BIND, PORT
from respraft.config.schema import REQUIRED, MemberConfig
from respraft.config.values import (
    ALL_HOSTS,
    NO_ADDRESS,
    PORT_MAX,
    ConfigError,
    address_of,
    check_address,
    is_exposed,
    is_loopback,
    parse_address,
)
from respraft.storage.files import File

DATA_DIR: Final = Path("respraft-data")
CLUSTER_ID: Final = "respraft"
HOST: Final = "127.0.0.1"
CLIENT_PORT: Final = 6379
SAVE_POINTS: Final = "3600 1 300 100 60 10000"

PEER_OFFSET: Final = 100
HTTP_OFFSET: Final = 200
"""How far these ports are above the client port."""

NOTES: Final = {
    "node.data_dir": "--dir sets another directory",
    "client.listen": f"{PORT} and {BIND} set another address for clients",
    "peer.listen": f"By default, the peer port is {PEER_OFFSET} above {PORT}; --peer-listen sets another one",
    "http.listen": f"By default, the HTTP port is {HTTP_OFFSET} above {PORT}; --http-listen sets another one",
}
"""For errors about keys that nobody has set."""

NEEDS_PORTS: Final = f"port 0 is only for a single node. In a cluster, name a port with {PORT}"

_SIOCGIFADDR: Final = 0x8915
"""Asks Linux for the IPv4 address of an interface."""


def of_redis(given: Mapping[str, Any], *, has_file: bool) -> dict[str, Any]:
    """Return the defaults for a redis.conf, or for the flags of redis-server without one."""
    if not has_file:
        here = {"node.data_dir": Path.cwd()} if "node.data_dir" not in given and _runs_here(given) else {}
        return {"storage.dbfilename": "dump.rdb", **here}
    return {
        "node.data_dir": given.get("node.data_dir") or Path.cwd(),
        "client.standalone": not (given.get("node.group") or given.get("node.sharded")),
        "storage.appendonly": "no",
        "storage.dbfilename": "dump.rdb",
        "storage.save": SAVE_POINTS,
    }


def _runs_here(given: Mapping[str, Any]) -> bool:
    """Tell whether the working directory has data, and `DATA_DIR` no node. Raises ConfigError."""
    if given.get("node.group"):
        return False
    found, is_taken = _data_here(given), os.path.lexists(DATA_DIR / File.LOG)
    if is_taken and found == File.LOG_MARK:
        raise ConfigError(
            f"both the working directory and {DATA_DIR} hold a node. Choose one with `--dir .` or "
            f"`--dir {DATA_DIR}`. Nothing was changed"
        )
    return bool(found) and not is_taken


def overlooked_data(given: Mapping[str, Any]) -> list[str]:
    """Return a warning for a node in `DATA_DIR`, if the working directory has data."""
    found = _data_here(given)
    return (
        [f"./{found} is not used: the data directory is {DATA_DIR}. To use it, add `--dir .`"]
        if found
        else []
    )


def _data_here(given: Mapping[str, Any]) -> str:
    """Return a file of a Redis or of a node in the working directory."""
    names = (
        File.LOG_MARK,
        given.get("storage.dbfilename") or "dump.rdb",
        given.get("storage.appenddirname", "appendonlydir"),
        given.get("storage.appendfilename", "appendonly.aof"),
    )
    return next(filter(os.path.lexists, names), "")


def completed(given: Mapping[str, Any], host: str, port: int, *, waits: bool) -> dict[str, Any]:
    """Return the values with those defaults that the schema does not have. Raises ConfigError.

    Args:
        given: The values that somebody has set, by their keys.
        host: Replaces the host of `client.listen`, unless it is "".
        port: Replaces its port, unless it is 0.
        waits: The file sets `peer.listen`. Such a node founds no cluster by default.
    """
    values: dict[str, Any] = {"node.data_dir": DATA_DIR, **given}
    members: tuple[MemberConfig, ...] = values.get("cluster.members", ())
    own = next((member for member in members if member.id == values.get("node.id")), None)
    has_others = bool(members or values.get("cluster.join"))
    values["cluster.init"] = not (has_others or values.get("cluster.learner")) and values.get(
        "cluster.init", not waits
    )
    if members and not values.get("cluster.id"):
        values["cluster.id"] = CLUSTER_ID

    listen = values.get("client.listen") or (own.client if own else address_of(HOST, CLIENT_PORT))
    check_address("client.listen", listen)
    host, port = host or parse_address(listen)[0], port or parse_address(listen)[1]
    values["client.listen"] = address_of(host, port)
    local_host = host if is_loopback(host) else HOST
    if "peer.listen" not in values and own is not None:
        as_listed = host == parse_address(own.client)[0]
        values["peer.listen"] = own.peer if as_listed else address_of(host, parse_address(own.peer)[1])
    elif "peer.listen" not in values:
        is_open = has_others or _may_open_peer_port(values)
        values["peer.listen"] = _above("peer.listen", host if is_open else local_host, port, PEER_OFFSET)
    if "http.listen" not in values:
        values["http.listen"] = _above("http.listen", local_host, port, HTTP_OFFSET)
    if not members and not waits:
        _announce(values)
    return values


def without_ports(given: Mapping[str, Any]) -> dict[str, Any]:
    """Do what `completed` does for `port 0`: only the ports that somebody has named are opened."""
    if any(
        map(given.get, ("cluster.members", "cluster.join", "cluster.learner", "node.group", "node.sharded"))
    ):
        raise ConfigError(NEEDS_PORTS)
    closed = {"peer.listen": NO_ADDRESS, "http.listen": NO_ADDRESS}
    values: dict[str, Any] = {"node.data_dir": DATA_DIR, "cluster.init": True, "client.standalone": True}
    values |= {**closed, **given, "client.listen": NO_ADDRESS, "client.more_hosts": ()}
    _announce(values)
    return values


def awaits_init(values: Mapping[str, Any], *, is_told: bool) -> bool:
    """Tell whether a node that would found a cluster by default is set up for peers, and may have some."""
    has_peers = values.get("cluster.secret") or is_exposed(values["peer.listen"])
    return bool(values["cluster.init"] and has_peers and not is_told)


def _may_open_peer_port(values: Mapping[str, Any]) -> bool:
    proved = values.get("cluster.secret") or values.get("peer.tls") == REQUIRED
    return bool(proved or values.get("peer.trust_network"))


def _above(key: str, host: str, client_port: int, offset: int) -> str:
    if client_port + offset > PORT_MAX:
        raise ConfigError(f"client.listen has the port {client_port}, so {key} cannot be {offset} above it")
    return address_of(host, client_port + offset)


def _announce(values: dict[str, Any]) -> None:
    """Choose the address that others get for a port that listens on all addresses."""
    for section in ("client", "peer"):
        if values[f"{section}.listen"] == NO_ADDRESS:
            continue
        check_address(f"{section}.listen", values[f"{section}.listen"])
        host, port = parse_address(values[f"{section}.listen"])
        is_told = values.get(f"{section}.announce") or values.get(f"{section}.advertise")
        if host in ("0.0.0.0", "::", ALL_HOSTS) and not is_told:
            serves_others = (
                section == "peer" or values.get("client.requirepass") or values.get("client.trust_network")
            )
            find, loopback = (_own_ipv6, "::1") if host == "::" else (_own_ipv4, HOST)
            values[f"{section}.announce"] = address_of((serves_others and find()) or loopback, port)


def _own_ipv4() -> str:
    """Return the address of the interface with the default route, or of another one; "" if there is none."""
    names = [name for name, destination, *_ in _rows("route") if destination == "00000000"]
    with contextlib.suppress(OSError):
        names += [name for _, name in socket.if_nameindex()]
    for name in names:
        with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as asking:
            host = socket.inet_ntoa(fcntl.ioctl(asking, _SIOCGIFADDR, name.encode().ljust(40, b"\0"))[20:24])
            if not is_loopback(host):
                return host
    return ""


def _own_ipv6() -> str:
    """Return an address with global scope; "" if there is none."""
    found = (digits for digits, _, _, scope, *_ in _rows("if_inet6") if scope == "00")
    return next((str(ipaddress.IPv6Address(int(digits, 16))) for digits in found), "")


def _rows(table: str) -> list[list[str]]:
    """Return the words of each line in a network table of the kernel."""
    try:
        text = Path("/proc/net", table).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return []
    return [line.split() for line in text.splitlines()]
