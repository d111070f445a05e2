"""Check a configuration for errors and risks, before the node changes anything on disk."""

import errno
import os
from pathlib import Path

from respraft.config import Config, ConfigError, is_exposed, parse_address
from respraft.net.listener import bound_sockets
from respraft.net.resolver import RESOLVER, LookupFailed
from respraft.net.tls import Certificates


def check_data_dir(config: Config) -> None:
    """Raise ConfigError if `node.data_dir` is no directory in which this process can write."""
    path: Path = config.node.data_dir
    # Path.exists raises PermissionError for a path behind a directory that this user cannot enter.
    places = (path.absolute(), *path.absolute().parents)
    existing = next(each for each in places if os.path.exists(each))  # noqa: PTH110
    if not existing.is_dir():
        raise ConfigError(
            f"node.data_dir is {path}, but {existing} is a file. Set it to a directory; respraft creates it "
            f"if it does not exist. Nothing was changed"
        )
    if not os.access(existing, os.R_OK | os.W_OK | os.X_OK):
        user = os.geteuid()
        raise ConfigError(
            f"node.data_dir is {path}, but user {user} cannot write in {existing}. Give the directory to the "
            f"user that runs the node: `install -d -m 700 -o {user} {path}`, and `chown -R {user} {path}` if "
            f"it has data. Nothing was changed"
        )


def check_listeners(config: Config) -> None:
    """Raise ConfigError if the node cannot listen on one of its addresses."""
    for key, address in config.listeners.items():
        host, port = parse_address(address)
        try:
            for trial in bound_sockets(RESOLVER.resolve_at_start(host), port):
                trial.close()
        except OSError as error:
            text = not_usable(key, address, error)
            raise ConfigError(f"{text}. Nothing was changed") from error


def not_usable(key: str, address: str, error: OSError) -> str:
    """Return why a node cannot listen on an address, the key in the configuration, and a remedy."""
    host, _, port = address.rpartition(":")
    if isinstance(error, LookupFailed):
        return (
            f"{key} is {address}, but {host} cannot be resolved: {error}. Correct the name, or write an IP "
            "address of this host"
        )
    remedy = {
        errno.EADDRINUSE: f"Another program uses this port: `ss -tlnp sport = :{port}` shows which one",
        errno.EADDRNOTAVAIL: f"This host does not have this address: correct {key}",
        errno.EACCES: "Only root may use ports below 1024: choose another one",
    }.get(error.errno or 0, str(error))
    return f"cannot listen on {address} ({key}). {remedy}"


def check_certificates(config: Config) -> None:
    """Raise ConfigError if a file of the section [tls] cannot be used."""
    if config.tls.certificate_file:
        Certificates(config.tls)


def exposures(config: Config) -> list[str]:
    """Return warnings about ports that other hosts can use without a password."""
    found = []
    for key, address, risk in (
        ("listen", config.client.listen, "read, change and delete all data"),
        ("sentinel_listen", config.client.sentinel_listen, "read all messages, and pause or close clients"),
    ):
        if is_exposed(address) and not config.client.requirepass:
            others = (
                f"client.trust_network is true, so anybody who can reach this port can {risk}"
                if config.client.trust_network
                else "without a password, the node serves only clients on this host. Set client.requirepass "
                "to serve others"
            )
            found.append(f"client.{key} = {address}: {others}")
    if is_exposed(config.peer.listen) and not config.cluster.secret:
        found.append(
            f"peer.listen = {config.peer.listen}: peer.trust_network is true, so anybody who can reach this "
            f"port can read, change and delete all data. Set cluster.secret, or use a firewall that lets "
            f"only the other nodes reach the port"
        )
    if is_exposed(config.http.listen):
        found.append(
            f"http.listen = {config.http.listen}: anybody who can reach this port can read metrics, health "
            "and the state of the cluster"
        )
    return found
