"""Check a configuration for errors and risks, before the node changes anything on disk."""

import contextlib
import errno
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from respraft.config import REQUIRED, Config, ConfigError, is_exposed, parse_address
from respraft.config.values import address_of
from respraft.net.listener import bound_sockets
from respraft.net.resolver import RESOLVER, LookupFailed
from respraft.net.unix_socket import PATH_BYTES_MAX, is_stale
from respraft.presence import exists, is_dir
from respraft.shell import shell_words
from respraft.storage.files import OVERWRITTEN, SHOWS_NODE, files_with

UNIX_SOCKET: Final = "client.unixsocket"

SECRET_OPTIONAL: Final = (
    "cluster.secret_optional is true, so this node accepts peers without the cluster secret. Remove this "
    "setting when all nodes have the secret, and restart them one at a time"
)

_NOT_YET: Final = (errno.EADDRNOTAVAIL, errno.ENODEV)


class AddressMissing(ConfigError):
    """The host lacks an address of the node, or DNS lacks its name. Both can come late when a host boots."""


def check_data_dir(config: Config) -> None:
    """Raise ConfigError if `node.data_dir` is no directory in which this process can write."""
    path: Path = config.node.data_dir
    # `exists` raises PermissionError for a path behind a directory that this user cannot enter.
    places = (path.absolute(), *path.absolute().parents)
    existing = next(each for each in places if os.path.exists(each))  # noqa: PTH110
    if not is_dir(existing):
        raise ConfigError(
            f"node.data_dir is {path}, but {existing} is a file. Set it to a directory; respraft creates it "
            f"if it does not exist. Nothing was changed"
        )
    if not os.access(existing, os.R_OK | os.W_OK | os.X_OK):
        user, place = os.geteuid(), path.absolute()
        raise ConfigError(
            f"node.data_dir is {path}, but user {user} cannot write in {existing}. Give the directory to the "
            f"user that runs the node: `install -d -m 700 -o {shell_words(user, place)}`, and "
            f"`chown -R {shell_words(user, place)}` if it has data. Nothing was changed"
        )
    try:
        names = {each.name for each in path.iterdir()}
    except FileNotFoundError:
        return
    except OSError as error:
        raise ConfigError(
            f"node.data_dir is {path}, which cannot be used: {error.strerror}. Choose another path. Nothing "
            "was changed"
        ) from error
    taken = sorted(names.intersection(files_with(OVERWRITTEN)))
    if taken and names.isdisjoint(files_with(SHOWS_NODE)):
        raise ConfigError(
            f"node.data_dir is {path}, which holds no node, but has {' and '.join(taken)}. A node would "
            "overwrite that. Give it a directory of its own. Nothing was changed"
        )


def check_listeners(config: Config) -> None:
    """Raise ConfigError if the node cannot listen on one of its addresses."""
    needed = [host for host in config.client.more_hosts if not host.startswith("-")]
    more = [("client.more_hosts", address) for address in _with_client_port(config, needed)]
    for key, address in [*config.listeners.items(), *more]:
        host, port = parse_address(address)
        try:
            for trial in bound_sockets(RESOLVER.resolve_at_start(host), port):
                trial.close()
        except OSError as error:
            raise not_usable(key, address, error, ". Nothing was changed") from error
    if config.client.unixsocket:
        try:
            _check_socket_path(config.client.unixsocket, config.node.data_dir)
        except OSError as error:
            raise not_usable(UNIX_SOCKET, config.client.unixsocket, error, ". Nothing was changed") from error


def _with_client_port(config: Config, hosts: list[str]) -> list[str]:
    return [address_of(host, parse_address(config.client.listen)[1]) for host in hosts]


def _check_socket_path(path: str, data_dir: Path) -> None:
    is_stale(path)
    directory = Path(path).parent
    if not exists(directory) and data_dir.resolve().is_relative_to(directory.resolve()):
        return  # The node creates it.
    directory.stat()
    if not os.access(directory, os.W_OK | os.X_OK):
        raise OSError(errno.EACCES, os.strerror(errno.EACCES))


def not_usable(key: str, address: str, error: OSError, end: str = "") -> ConfigError:
    """Return an error that says why a node cannot listen on the address of a key, and what to do."""
    start = f"cannot listen on {address} ({key})"
    if key in (UNIX_SOCKET, "--unixsocket"):
        return ConfigError(f"{start}. {_socket_remedy(address, error)}{end}")
    host, _, port = address.rpartition(":")
    if isinstance(error, LookupFailed):
        text = (
            f"{key} is {address}, but {host} cannot be resolved: {error}. Correct the name, or write an IP "
            "address of this host"
        )
        try:
            host.encode("idna")
        except UnicodeError:  # No name server can ever have it.
            return ConfigError(text + end)
        return AddressMissing(f"{text}. If DNS gets the name later, start the node again{end}")
    if error.errno in _NOT_YET or isinstance(error, socket.gaierror):  # The interface in fe80::1%eth1.
        return AddressMissing(
            f"{start}. This host does not have this address: correct {key}, or start the node again when "
            f"the network is up{end}"
        )
    remedy = {
        errno.EADDRINUSE: f"Another program uses this port: `ss -tlnp sport = :{port}` shows which one",
        errno.EACCES: "Only root may use ports below 1024: choose another one",
    }.get(error.errno or 0, str(error))
    return ConfigError(f"{start}. {remedy}{end}")


@contextlib.contextmanager
def naming_address(key: str, address: str) -> Iterator[None]:
    """Refuse the start if an address cannot be used. Name the key in the configuration, and a remedy."""
    try:
        yield
    except OSError as error:
        raise not_usable(key, address, error) from error


def _socket_remedy(path: str, error: OSError) -> str:
    directory = Path(path).absolute().parent
    missing = f"There is no directory {directory}: create it for the user of the node, or choose another path"
    forbidden = (
        f"User {os.geteuid()} cannot write in {directory}, or another user owns the socket. Choose a "
        "directory that belongs to this user. With the systemd unit, that is /run/respraft"
    )
    return {
        errno.EADDRINUSE: "Another process listens on this socket: `ss -xlp` shows which one. Each node "
        "needs its own path",
        errno.ENOTSOCK: "This file exists and is not a socket: remove it, or choose another path",
        errno.ENAMETOOLONG: f"The path is too long: that of a Unix socket has at most {PATH_BYTES_MAX} bytes",
        errno.ENOENT: missing,
        errno.ENOTDIR: missing,
        errno.EACCES: forbidden,
        errno.EPERM: forbidden,
        errno.EROFS: forbidden,
    }.get(error.errno or 0, f"{error.strerror}: choose another path")


def foreign_addresses(config: Config) -> list[str]:
    """Return warnings about addresses that this host does not have now. The node may be running."""
    found = []
    for key, address in config.listeners.items():
        try:
            for family, kind, _, _, place in socket.getaddrinfo(parse_address(address)[0], 0)[:1]:
                with socket.socket(family, kind) as trial:
                    trial.bind(place)
        except OSError, UnicodeError:
            found.append(f"{key} is {address}, which is no address of this host. The node cannot start here")
    return found


def socket_warning(config: Config) -> str:
    """Return why the Unix socket cannot be created now; "" if it can, or if a node may be using it.

    Raises:
        ConfigError: The path is wrong. A missing directory is not: systemd creates it at the start.
    """
    try:
        if config.client.unixsocket:
            _check_socket_path(config.client.unixsocket, config.node.data_dir)
    except OSError as error:
        refusal = not_usable(UNIX_SOCKET, config.client.unixsocket, error)
        if error.errno in (errno.ENAMETOOLONG, errno.ENOTSOCK, errno.ENOTDIR):
            raise refusal from error
        return "" if error.errno == errno.EADDRINUSE else str(refusal)
    return ""


def exposures(config: Config) -> list[str]:
    """Return warnings about ports that other hosts can use without a password."""
    found = []
    default = (config.redis.users or {}).get(b"default")  # Its rules win over the password.
    has_login = {b"on", b"nopass"} - {*map(bytes.lower, default)} if default else config.client.requirepass
    widest = max(_with_client_port(config, config.client.hosts), key=is_exposed, default="")
    for key, address, risk in (
        ("listen", widest, "read, change and delete all data"),
        ("sentinel_listen", config.client.sentinel_listen, "read all messages, and pause or close clients"),
    ):
        if is_exposed(address) and not has_login:
            others = (
                "the node is open: it has no password, and client.trust_network is true, so anybody who can "
                f"reach this port can {risk}. Set requirepass"
                if config.client.trust_network
                else "without a password, the node serves only clients on this host. Set client.requirepass "
                "to serve others"
            )
            found.append(f"client.{key} = {address}: {others}")
    if config.cluster.secret and config.cluster.secret_optional:
        found.append(SECRET_OPTIONAL)
    if is_exposed(config.peer.listen) and not config.cluster.secret and config.peer.tls != REQUIRED:
        found.append(
            f"peer.listen = {config.peer.listen}: peer.trust_network is true, so anybody who can reach this "
            f"port can read, change and delete all data. Set cluster.secret, or use a firewall that lets "
            f"only the other nodes reach the port"
        )
    return found


def http_exposure(config: Config) -> str:
    """Return a note if other hosts can reach the HTTP port. It is no warning: probes and Prometheus must."""
    if not is_exposed(config.http.listen):
        return ""
    return (
        f"http.listen = {config.http.listen}: anybody who can reach this port can read metrics, health and "
        "the state of the cluster"
    )
