"""The limit on open files of this process, and how a node divides it.

Each user of file descriptors has a bound that follows the limit, and clients get the rest. So no number of
connections can take the descriptors that storage and peers need. The state also gets some of what
`client.max_clients` leaves, because it should have all its files open.
"""

import contextlib
import resource
from dataclasses import dataclass, replace
from typing import Final

from respraft.config.schema import OFF, Config
from respraft.config.values import NO_ADDRESS, ConfigError

LIMIT_MAX: Final = 1 << 20
"""Enough for the highest `client.max_clients`. Some hosts have a hard limit of a billion."""

REFUSED_MAX: Final = 32
"""Clients that were refused, and whose connections are not closed yet."""

OTHER_FILES: Final = 112
"""The event loop, listening sockets, the files that RocksDB writes, snapshots, backups, workers, and the
links to a dozen peers."""

UNIX_SOCKET_FILES: Final = 16
"""The handles that listen on `client.unixsocket`, and on each of `client.more_hosts`."""

FILES_PER_MEMBER: Final = 3
"""Two links and a snapshot."""

REMEDY: Final = (
    "Raise the limit on open files (`ulimit -n`, LimitNOFILE of systemd, `--ulimit nofile` of Docker)"
)


@dataclass(frozen=True, slots=True)
class Shares:
    """The most descriptors for each purpose."""

    limit: int

    @property
    def state(self) -> int:
        """Open files of the state, however many clients there are."""
        return self._part(8, 32, 512)

    @property
    def tool(self) -> int:
        """Open files of a state in a process without clients, such as a worker."""
        return self.limit // 2

    @property
    def log(self) -> int:
        """Open files of the log. It is read in order, so a long one needs no more."""
        return self._part(32, 20, 128)

    @property
    def strangers(self) -> int:
        """Connections to the HTTP port, and connections to the peer port that are in their handshake."""
        return self._part(16, 8, 64)

    @property
    def handshakes(self) -> int:
        """Connections to one TLS port that have not completed their TLS handshake. Each takes 60 KiB."""
        return self._part(32, 8, 128)

    def clients(self, config: Config) -> int:
        """Return what is left for clients. It may be negative."""
        ports = [each for each in (config.client, config.peer, config.http) if each.listen != NO_ADDRESS]
        reserved = OTHER_FILES + FILES_PER_MEMBER * len(config.cluster.members) + self.state + self.log
        reserved += REFUSED_MAX + self.strangers * (len(ports) - (config.client.listen != NO_ADDRESS))
        reserved += UNIX_SOCKET_FILES if config.client.unixsocket else 0
        reserved += UNIX_SOCKET_FILES * len(config.client.more_hosts)
        if config.client.sentinel_listen != NO_ADDRESS:  # Its connections count as clients.
            ports.append(config.client)
        modes = [each.tls or config.peer_tls for each in ports]
        return self.limit - reserved - self.handshakes * sum(each != OFF for each in modes)

    def more_state(self, config: Config) -> int:
        """Return what the state takes of `clients`, in a node that starts with this configuration.

        It leaves a quarter of the limit, for CONFIG SET maxclients or the program around the node.
        """
        quarter = self.limit // 4
        return max(0, min(self.clients(config) - config.client.max_clients - quarter, quarter))

    def connections(self, config: Config) -> int:
        """Return the most clients of a node that starts with this configuration, whatever CONFIG SET says."""
        return max(config.client.max_clients, self.clients(config) - self.more_state(config))

    def _part(self, divisor: int, least: int, most: int) -> int:
        return max(least, min(self.limit // divisor, most))


def shares() -> Shares:
    """Return the shares of the present soft limit."""
    return Shares(_bounded(resource.getrlimit(resource.RLIMIT_NOFILE)[0]))


def raise_limit() -> None:
    """Raise the soft limit to the hard limit. Only for a process that is not the user's program."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if _bounded(hard) > shares().limit:
        with contextlib.suppress(OSError, ValueError):  # A sandbox forbids it. The shares follow the limit.
            resource.setrlimit(resource.RLIMIT_NOFILE, (_bounded(hard), hard))


def with_room_for_clients(config: Config, within: Shares, spare: int = 0) -> tuple[Config, str]:
    """Lower `client.max_clients` to what the limit allows. Return the configuration, and a warning or "".

    Args:
        config: Has a port for clients.
        within: The limit.
        spare: Descriptors that are left to the program around the node, as far as possible.

    Raises:
        ConfigError: The limit has no room for a client.
    """
    wanted, room = config.client.max_clients, within.clients(config)
    if room < 1:
        raise ConfigError(f"this process may open only {within.limit} files, too few for a node. {REMEDY}")
    room = max(room - spare, (room + 1) // 2)
    if wanted <= room:
        return config, ""
    warning = (
        f"client.max_clients (maxclients) is lowered from {wanted} to {room}, because this process may open "
        f"only {within.limit} files, and storage and peers need some of them. {REMEDY}"
    )
    return replace(config, client=replace(config.client, max_clients=room)), warning


def too_many_files(count: int, open_max: int) -> str:
    """Return the warning for a state that cannot keep all its files open."""
    return (
        f"the state has {count} files, but only {open_max} can stay open, so reads become slow. This process "
        f"may open {shares().limit} files, and clients get theirs first. {REMEDY}, or lower "
        "client.max_clients. Then restart the node"
    )


def _bounded(limit: int) -> int:
    return LIMIT_MAX if limit == resource.RLIM_INFINITY else min(limit, LIMIT_MAX)
