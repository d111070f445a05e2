"""The configuration of one node: each key with its type, default and range, and an explanation.

`config_file.py` reads a TOML file into a frozen `Config`. The attributes have the names of the keys:
`park_ms` in section [client] is `config.client.park_ms`. The text under a key also appears in
`conf/respraft.toml` (`make generate`).

The classes check ranges, and keys that depend on each other. A `ConfigError` names the key and says which
value is possible. They do not check whether a directory is writable, a port is free or a host name exists.

Sizes are in bytes and times in milliseconds, unless the name of a key has another unit.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from respraft.config_backup import BackupConfig
from respraft.config_client import KEY_EVENT_LETTERS, ClientConfig
from respraft.config_raft import ELECTION_TIMEOUT_MS_MAX, READ_MODES, TICK_MS, RaftConfig
from respraft.config_tls import MODES, OFF, OPTIONAL, REQUIRED, TlsConfig
from respraft.config_value import (
    GIB,
    KIB,
    MIB,
    NO_ADDRESS,
    ConfigError,
    check_address,
    check_distinct,
    check_ranges,
    is_exposed,
    is_loopback,
    is_word,
    limit,
    parse_address,
    secret,
)

__all__ = (
    "ELECTION_TIMEOUT_MS_MAX",
    "KEY_EVENT_LETTERS",
    "KIB",
    "MIB",
    "NODE_ID_MAX",
    "NO_ADDRESS",
    "OFF",
    "OPTIONAL",
    "READ_MODES",
    "REQUIRED",
    "SECRETS_MAX",
    "SECTIONS",
    "TICK_MS",
    "BackupConfig",
    "ClientConfig",
    "ClusterConfig",
    "Config",
    "ConfigError",
    "HttpConfig",
    "MemberConfig",
    "NodeConfig",
    "PeerConfig",
    "RaftConfig",
    "StorageConfig",
    "TlsConfig",
    "is_exposed",
    "is_loopback",
    "parse_address",
)

NODE_ID_MAX: Final = (1 << 31) - 1
_CLUSTER_ID_CHARACTERS_MAX: Final = 64
_MEMBERS_MAX: Final = 64
_SECRET_CHARACTERS_MIN: Final = 16
"""An attacker who has recorded a handshake can test guesses without contacting a node. So a short secret can
be found."""
SECRETS_MAX: Final = 4
"""Lines of `cluster.secret_file`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig:
    """[node]: the id, the data directory and the watchdog of this node."""

    data_dir: Path
    """Directory for the data of this node; no other node may use it. A relative path starts at the directory
    in which the server is started."""

    id: int = limit(0, 0, NODE_ID_MAX)
    """Id of this node in its cluster, a number from 1. It never changes: a node that lost its data joins
    again with a new id. 0: the cluster chooses the id when the node joins, and the data directory stores
    it."""

    watchdog_s: int = limit(20, 0, 24 * 60 * 60)
    """A node that is stuck for so many seconds in one command exits. A whole log entry may take 15 times as
    long. The last line of the node's log names the entry and the command. Waits for the disk or a processor,
    and pauses of the process, do not count. 0: never."""

    def __post_init__(self) -> None:
        check_ranges("node", self)


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerConfig:
    """[peer]: the port for the other nodes, and the connections to them."""

    listen: str
    """Address for the other nodes, host:port."""

    tls: str = OFF
    """TLS on this port: "off", "optional" or "required". "optional" also serves connections without TLS, so
    that a running cluster can change to TLS. With TLS, nodes need certificates
    that `tls.ca_file` has signed."""

    advertise: str = ""
    """Address that this node tells the other nodes, if it is not `listen`. See `client.advertise`."""

    trust_network: bool = False
    """Listen on an address that other machines can reach, without `cluster.secret`. Anybody who can reach the
    port can then read, change and delete all data, and stop the cluster."""

    queue_bytes_max: int = limit(64 * MIB, 64 * KIB, 4 * GIB)
    """Maximum size of the messages that wait for one peer. Further messages are dropped, and Raft sends them
    again. This limits the memory that a slow peer needs on this node."""

    frame_bytes_max: int = limit(MIB, 2 * KIB, 64 * MIB)
    """Maximum length of a frame. A connection that announces a longer one is closed."""

    fragment_bytes: int = limit(256 * KIB, KIB, 32 * MIB)
    """A longer message is sent in pieces of this size, with heartbeats between them. At 1 Gbit/s, a piece
    takes 2 ms."""

    message_bytes_max: int = limit(512 * MIB, KIB, 8 * GIB)
    """Maximum size of a message that arrives in pieces. The largest batch must fit."""

    reconnect_ms_max: int = limit(1000, 10, 60_000)
    """Maximum pause between two attempts to connect to a peer. The pauses between the first attempts are
    shorter."""

    snapshot_bytes_per_second: int = limit(32 * MIB, 64 * KIB, 16 * GIB)
    """Maximum speed at which a snapshot is sent to a node that is too far behind. The limit leaves disk and
    network for the requests of clients."""

    handshake_timeout_ms: int = limit(2000, 10, 60_000)
    """How long the handshake of a new connection may take. After that, the connection is closed."""

    def __post_init__(self) -> None:
        check_ranges("peer", self)
        check_address("peer.listen", self.listen)
        if self.advertise:
            check_address("peer.advertise", self.advertise)
        if self.frame_bytes_max < 2 * self.fragment_bytes:
            raise ConfigError(
                f"peer.frame_bytes_max is {self.frame_bytes_max}; it must be at least twice "
                f"peer.fragment_bytes ({self.fragment_bytes}). Otherwise peers refuse the "
                f"pieces of long messages"
            )


@dataclass(frozen=True, slots=True, kw_only=True)
class HttpConfig:
    """[http]: metrics, health checks and the status page."""

    listen: str
    """Address for GET /metrics, /livez, /readyz and the status page at /, host:port."""

    status_page: bool = True
    """Show the state of the cluster at /. Visitors without a login see no addresses and no events."""

    tls: str = OFF
    """TLS on this port: "off", "optional" or "required". "optional" also serves connections without TLS, so
    that programs can change to TLS. The certificate is in [tls]."""

    def __post_init__(self) -> None:
        if self.listen != NO_ADDRESS:
            check_address("http.listen", self.listen)


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberConfig:
    """One entry of `cluster.members`: a node and its addresses."""

    id: int
    """The node's `node.id`."""

    peer: str
    """Address at which other nodes reach its peer port, host:port."""

    client: str
    """Address at which Redis clients reach it, host:port. RAFT.LEADER returns it."""

    def __post_init__(self) -> None:
        if not 1 <= self.id <= NODE_ID_MAX:
            raise ConfigError(f"a member's id is {self.id}; it must be between 1 and {NODE_ID_MAX}")
        check_address(f"peer of member {self.id}", self.peer)
        if self.client != NO_ADDRESS:
            check_address(f"client of member {self.id}", self.client)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterConfig:
    """[cluster]: the name and the first members of the cluster. Use the same values on every node."""

    id: str = ""
    """Name of the cluster. Nodes of different clusters refuse each other. Empty: RAFT.CLUSTER INIT or JOIN
    sets the name, and the data directory stores it."""

    members: tuple[MemberConfig, ...] = ()
    """The nodes that form the cluster at its first start. After that, the members are in the cluster's log,
    and this list cannot change them. Without a list, the node waits for RAFT.CLUSTER INIT or RAFT.CLUSTER
    JOIN."""

    secret: str = secret(lines_max=SECRETS_MAX)
    """Secret text that nodes use to prove that they belong to this cluster. All nodes need the same secret.
    Use a long random one, for example from `openssl rand -hex 32`. Without a secret, `peer.listen` must be an
    address that only this machine can reach."""

    secret_file: str = ""
    """File that contains only the secret, in one line. Use it instead of `secret`. It should have mode 600.
    The node notices changes of the file. To replace the secret while the cluster runs, add the new one as a
    second line on all nodes, and then remove the old one on all nodes."""

    def __post_init__(self) -> None:
        if not self.id and self.members:
            raise ConfigError("cluster.id is missing; a cluster with cluster.members needs a name")
        if self.id and (
            not 1 <= len(self.id) <= _CLUSTER_ID_CHARACTERS_MAX
            or not self.id.isascii()
            or not is_word(self.id)
        ):
            raise ConfigError(
                f"cluster.id is {self.id!r}; it must be 1 to {_CLUSTER_ID_CHARACTERS_MAX} letters, digits, "
                f"'-', '_' or '.'"
            )
        assert self.secret or not self.secret_file, "config_file.py reads the file"
        shortest = min(map(len, self.secret.split("\n")))
        if self.secret and shortest < _SECRET_CHARACTERS_MIN:
            raise ConfigError(
                f"cluster.secret has {shortest} characters; it must have at least "
                f"{_SECRET_CHARACTERS_MIN}, because an attacker can guess a shorter one. Use the output of "
                f"`openssl rand -hex 32`"
            )
        if len(self.members) > _MEMBERS_MAX:
            raise ConfigError(
                f"cluster.members lists {len(self.members)} nodes; at most {_MEMBERS_MAX} are possible"
            )
        check_distinct("cluster.members", "id", (str(member.id) for member in self.members))
        addresses = [address for member in self.members for address in (member.peer, member.client)]
        check_distinct("cluster.members", "address", addresses)


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageConfig:
    """[storage]: memory for the data. There is no setting for durability: acknowledged writes are always on
    disk."""

    state_write_buffer_bytes: int = limit(128 * MIB, MIB, 4 * GIB)
    """Memory for changes to the data before they are written to a file. A higher value gives fewer and larger
    files, and a longer start after a crash. The default has room for about 150,000 small keys that change."""

    row_cache_bytes: int = limit(32 * MIB, 64 * KIB, 1024 * GIB)
    """Memory for keys and elements that were read lately. The default has room for 100,000 keys of 100 bytes.
    Raise it if `row_cache_evicted_bytes` of INFO grows quickly and the machine has free memory."""

    block_cache_bytes: int = limit(36 * MIB, MIB, 1024 * GIB)
    """Memory for data that was read from disk. Raise it if the machine has free memory. Indexes and filters
    take about 2.5 bytes of memory for each key on disk in addition."""

    free_bytes_min: int = limit(128 * MIB, 0, 1024 * GIB)
    """If less is free on the disk of a node, all nodes refuse commands that add data, with the error OOM.
    Reading and deleting go on. 0: never."""

    free_bytes_warn: int = limit(GIB, 0, 1024 * GIB)
    """If less is free on the disk, the node logs a warning."""

    compare_interval_s: int = limit(60 * 60, 0, 365 * 24 * 60 * 60)
    """Seconds between two comparisons of all data on all nodes. A node whose data differs from that of the
    majority stops serving clients until it has copied the data of the leader. For a comparison, each node
    reads all its data, and uses at most a twentieth of one processor. The leader's setting counts. 0:
    never."""

    def __post_init__(self) -> None:
        check_ranges("storage", self)


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The configuration of one node. Checks keys that depend on another section."""

    node: NodeConfig
    client: ClientConfig
    peer: PeerConfig
    http: HttpConfig
    cluster: ClusterConfig
    tls: TlsConfig = field(default_factory=TlsConfig)
    raft: RaftConfig = field(default_factory=RaftConfig)
    storage: StorageConfig = field(default_factory=StorageConfig)
    backup: BackupConfig = field(default_factory=BackupConfig)
    file: Path | None = field(default=None, compare=False)
    """Where it was read from."""
    warnings: tuple[str, ...] = field(default=(), compare=False)
    """About keys in the file that only an earlier release uses."""

    def __post_init__(self) -> None:
        listeners = {"client.listen": self.client.listen, "peer.listen": self.peer.listen}
        listeners["http.listen"] = self.http.listen
        check_distinct(", ".join(listeners), "address", listeners.values())
        member_ids = [member.id for member in self.cluster.members]
        if member_ids and not self.node.id:
            raise ConfigError("node.id is missing; it says which of cluster.members this node is")
        if member_ids and self.node.id not in member_ids:
            raise ConfigError(
                f"node.id is {self.node.id}, but cluster.members lists only "
                f"{', '.join(map(str, sorted(member_ids)))}; add this node to the list, or correct node.id"
            )
        self._check_tls()
        proved = self.cluster.secret or self.peer.tls == REQUIRED
        if is_exposed(self.peer.listen) and not (proved or self.peer.trust_network):
            raise ConfigError(
                f"peer.listen is {self.peer.listen}, which other machines can reach, and cluster.secret is "
                f"missing. Without it, anybody who can reach this port can read and change all data. Set "
                f"cluster.secret to the same text on every node, for example to the output of "
                f"`openssl rand -hex 32`. Or set peer.trust_network = true if only trusted machines can "
                f"reach the port"
            )
        largest_batch = self.client.query_buffer_bytes_max + self.raft.batch_bytes_max
        if self.peer.message_bytes_max < largest_batch + MIB:
            raise ConfigError(
                f"peer.message_bytes_max is {self.peer.message_bytes_max}; it must be at least "
                f"{largest_batch + MIB}, which is client.query_buffer_bytes_max plus raft.batch_bytes_max "
                f"plus 1 MiB. Otherwise the largest command cannot be sent to the other nodes"
            )

    def _check_tls(self) -> None:
        modes = {"client": self.client.tls, "peer": self.peer.tls, "http": self.http.tls}
        for section, mode in modes.items():
            if mode not in MODES:
                raise ConfigError(f"{section}.tls is {mode!r}; it must be one of {', '.join(MODES)}")
            if mode != OFF and not self.tls.certificate_file:
                raise ConfigError(f"{section}.tls is {mode}, so tls.certificate_file must name a certificate")
        if self.peer.tls != OFF and not self.tls.ca_file:
            raise ConfigError(
                f"peer.tls is {self.peer.tls}, so tls.ca_file must name the authority that has signed the "
                f"certificates of all nodes. Otherwise, anybody could pass for a node"
            )


SECTIONS: Final[Mapping[str, type[Any]]] = {
    "node": NodeConfig,
    "client": ClientConfig,
    "peer": PeerConfig,
    "http": HttpConfig,
    "tls": TlsConfig,
    "cluster": ClusterConfig,
    "raft": RaftConfig,
    "storage": StorageConfig,
    "backup": BackupConfig,
}
"""The sections of the file in their order, and their classes."""
