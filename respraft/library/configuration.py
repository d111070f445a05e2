"""The configuration of a node of the library."""

import socket
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from respraft.config import (
    NO_ADDRESS,
    ClientConfig,
    ClusterConfig,
    Config,
    ConfigError,
    HttpConfig,
    MemberConfig,
    NodeConfig,
    PeerConfig,
    RaftConfig,
    StorageConfig,
    TlsConfig,
)
from respraft.config.schema import OFF, REQUIRED
from respraft.raft.message import NodeId


@dataclass(frozen=True, slots=True)
class Member:
    """A node of a cluster, as the other nodes know it."""

    id: NodeId
    """1 or higher. Never use an id again for another data directory."""
    peer: str
    """The address for other nodes, as host:port. The only member of a cluster may have port 0: any free
    one."""
    client: str = NO_ADDRESS
    """The address for `Client` and Redis clients, as host:port. Without one the node serves neither."""
    voter: bool = True
    """False: a learner, which receives the log but does not vote. The first members of a cluster must be
    voters."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Configuration:
    """The configuration of one node. Only `id` and `directory` differ between the nodes of a cluster."""

    id: NodeId
    """The id of this node in its cluster, 1 or higher. A node that has lost its directory needs a new id."""

    directory: Path | str
    """The directory for this node's log and state. Each node needs its own. It is created if it does not
    exist."""

    members: Sequence[Member] = ()
    """The first members of a new cluster. The cluster forms when all of them run. Later the log knows the
    members, and this setting has no effect. Leave it empty for a node that `set_members` adds to a cluster,
    or that founds one."""

    join: Sequence[Member] = ()
    """For a node without `members`: the members of the cluster that will add it. Some are enough, all are
    better. The node connects to them until it has received the log."""

    cluster: str = "respraft"
    """The name of the cluster. Nodes of different clusters refuse each other."""

    secret: str = field(default="", repr=False)
    """A text that proves that a node belongs to the cluster. Without it, all nodes must run on one
    host."""

    secret_optional: bool = False
    """Also accept nodes that have no secret. Use it only while you add the secret to a running cluster, or
    remove it."""

    trust_network: bool = False
    """Accept nodes on other hosts without a secret."""

    peer_listen: str = NO_ADDRESS
    """The address on which this node listens for other nodes. Default: `peer` of its entry in `members`."""

    client_listen: str = NO_ADDRESS
    """The address on which this node listens for Redis clients. Default: `client` of its entry in `members`.
    Without either, the node has no port for them."""

    client_unixsocket: Path | str = ""
    """The path of a Unix socket for Redis clients. It works with a port, and without one."""

    client_unixsocketperm: int = 0
    """The permissions of that socket, such as 770. 0: as the umask says."""

    client_password: str = field(default="", repr=False)
    """The password for `Client` and Redis clients. Without it, the node serves only clients on the same
    host."""

    client_tls: TlsConfig | None = None
    """The certificate of the client port, which then accepts only TLS. Links between nodes use it too, so in
    a cluster it needs `ca_file`, and must be valid for serverAuth and clientAuth."""

    peer_tls: str = ""
    """With "off", links between nodes carry data in clear text despite `client_tls`. With "optional" they
    may, while a running cluster changes. With "required", a certificate of the CA replaces `secret`."""

    client_trust_network: bool = False
    """Serve Redis clients on other hosts without a password."""

    timeout_s: float = 3.0
    """How long `call`, `write` and `read` wait if they get no timeout, in seconds."""

    max_stale_ms: int = 5000
    """How old the state may be for a read with `stale=True`, in milliseconds."""

    feature_level_max: int = 0
    """The feature level does not rise above this while any member sets it, so you can go back to the earlier
    release of respraft. To end an upgrade, restart each node without it. 0: no limit."""

    version_max: int = 0
    """The version of the state machine does not rise above this while any member sets it, so you can go back
    to your earlier code. To end an upgrade, restart each node without it. It does not hold back new methods,
    nor the version of a new cluster. 0: no limit."""

    raft: RaftConfig = field(default_factory=RaftConfig)
    """Heartbeats, election timeouts and sizes of batches. Use the same values on all nodes."""

    storage: StorageConfig = field(default_factory=StorageConfig)
    """Memory for RocksDB, and how often the nodes compare their states."""

    def to_config(self) -> Config:
        """Return this configuration in the form of the server's configuration.

        Raises:
            ConfigError: A value is invalid. The message names it, and says what is valid.
        """
        if self.version_max < 0:
            raise ConfigError(f"version_max is {self.version_max}: use a version, or 0 for no limit")
        members = [_with_port(each, is_alone=len(self.members) == 1) for each in self.members]
        own = next((member for member in members if member.id == self.id), None)
        if own is None and self.members:
            listed = ", ".join(str(member.id) for member in self.members)
            raise ConfigError(
                f"id is {self.id}, but members contains only {listed}: add this node to members, or correct "
                "id"
            )
        if own is None and not self.peer_listen:
            raise ConfigError(
                "members and peer_listen are both missing: set one of them, so that other nodes can reach "
                "this one"
            )
        return Config(
            node=NodeConfig(id=self.id, data_dir=Path(self.directory)),
            client=ClientConfig(
                listen=self.client_listen or (own.client if own else NO_ADDRESS),
                unixsocket=str(self.client_unixsocket),
                unixsocketperm=self.client_unixsocketperm,
                requirepass=self.client_password,
                trust_network=self.client_trust_network,
                max_stale_ms=self.max_stale_ms,
                tls=OFF if self.client_tls is None else REQUIRED,
            ),
            peer=PeerConfig(
                listen=self.peer_listen or (own.peer if own else NO_ADDRESS),
                trust_network=self.trust_network,
                tls=self.peer_tls,
            ),
            http=HttpConfig(listen=NO_ADDRESS),
            cluster=ClusterConfig(
                id=self.cluster,
                secret=self.secret,
                secret_optional=self.secret_optional,
                feature_level_max=self.feature_level_max,
                members=tuple(
                    MemberConfig(id=member.id, peer=member.peer, client=member.client) for member in members
                ),
            ),
            raft=self.raft,
            storage=self.storage,
            tls=self.client_tls or TlsConfig(),
        )


def reserved_port(host: str) -> socket.socket:
    """Return a socket that keeps a free port from other programs. A node can listen there all the same."""
    family, *_, address = socket.getaddrinfo(host.strip("[]"), 0, type=socket.SOCK_STREAM)[0]
    reserved = socket.socket(family)
    try:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(address)
    except OSError:
        reserved.close()
        raise
    return reserved


def _with_port(member: Member, *, is_alone: bool) -> Member:
    host, _, port = member.peer.rpartition(":")
    if port != "0":
        return member
    if not is_alone:
        raise ConfigError(
            f"peer of member {member.id} has port 0, at which no other node could find it. Name a port. For "
            "a test, respraft.testing.Cluster chooses free ports"
        )
    with reserved_port(host) as reserved:
        return replace(member, peer=f"{host}:{reserved.getsockname()[1]}")
