"""The configuration of one node: each key with its type, default and range, and an explanation.

`loader.py` makes a frozen `Config` from a TOML file, variables and flags (`keys.py`). The attributes have the
names of the keys: `park_ms` in section [client] is `config.client.park_ms`. The text under a key also appears
in `conf/respraft.toml` and the manual page (`make generate`). `defaults.py` has the defaults that are missing
here.

The classes check ranges, and keys that depend on each other. A `ConfigError` names the key and says which
value is possible. They do not check whether a directory is writable, a port is free or a host name exists.

Sizes are in bytes and times in milliseconds, unless the name of a key has another unit.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from respraft.config.buckets import bucket_and_key
from respraft.config.values import (
    AUTOMATIC,
    GIB,
    KIB,
    MIB,
    NO_ADDRESS,
    ConfigError,
    address_of,
    check_address,
    check_destination,
    check_distinct,
    check_ranges,
    is_exposed,
    is_word,
    limit,
    parse_address,
    secret,
)
from respraft.storage.files import TABLE

OFF: Final = "off"
OPTIONAL: Final = "optional"
REQUIRED: Final = "required"
MODES: Final = (OFF, OPTIONAL, REQUIRED)
"""Modes of `client.tls`, `peer.tls` and `http.tls`."""


NODE_ID_MAX: Final = (1 << 31) - 1

GROUPS_MAX: Final = 100
"""Raft groups of a sharded cluster. The leader of each has a link to each other group."""

SECRETS_MAX: Final = 4
"""Lines of `cluster.secret_file`."""

KEY_EVENT_LETTERS: Final = "Ag$lshzxeKEtmdn"
"""Letters that `notify_keyspace_events` may contain, as in Redis."""

TICK_MS: Final = 10
"""Duration of one tick, the only unit of time in the Raft core. A shorter tick would not help, because a busy
event loop is late by some milliseconds. With a longer tick, timeouts would be less exact."""

ELECTION_TIMEOUT_MS_MAX: Final = 600_000

MEMORY_BYTES_MIN: Final = 256 * MIB

READ_MODES: Final = ("read-index", "lease")

BUSY_REPLY_MS: Final = 5000
"""The default of `busy-reply-threshold` in Redis."""

_DAY_MS: Final = 24 * 60 * 60 * 1000

_ELECTION_PER_HEARTBEAT_MIN: Final = 5

_CLUSTER_ID_CHARACTERS_MAX: Final = 64

_MEMBERS_MAX: Final = 64

SECRET_CHARACTERS_MIN: Final = 16
"""An attacker who has recorded a handshake can test guesses without contacting a node. So a short secret can
be found."""

MASTER: Final = "master"
REPLICA: Final = "replica"
"""The values of `client.follower_role`."""


def socket_mode(digits: int) -> int:
    """Return the permission bits that `client.unixsocketperm` stands for. Raises ConfigError."""
    if digits in (0, 0o600, 0o660, 0o666, 0o700, 0o770, 0o777):  # TOML and Python have octal numbers.
        return digits
    if not 600 <= digits <= 777 or not set(str(digits)).isdisjoint("89"):
        raise ConfigError(
            f"client.unixsocketperm is {digits}; it must be three octal digits from 600 to 777, such as 770, "
            f"or 0 for the umask"
        )
    return int(str(digits), 8)


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig:
    """[node]: the id, the data directory, the memory, the watchdog and the stop of this node."""

    data_dir: Path
    """Directory for the data of this node; no other node may use it. A relative path starts at the directory
    in which the server is started. Default: respraft-data."""

    id: int = limit(0, 0, NODE_ID_MAX)
    """Id of this node in its cluster, a number from 1. It never changes: a node that lost its data joins
    again with a new id. 0: the cluster chooses the id when the node joins, and the data directory stores
    it."""

    group: int = limit(0, 0, GROUPS_MAX)
    """For a sharded cluster: the Raft group of this node, so that all groups can have the same settings. Each
    group adds 10 to all ports (from group 11 on, see docs/sharding.md), and has the subdirectory group-N in
    `data_dir` and `backup.directory`. 0: use the settings as they are."""

    sharded: bool = False
    """Refuse keys while this node's group is in no sharded cluster: before `respraft shard create`, and after
    it has lost its data or got a backup from before `shard enable`. A node with a `group` always does."""

    per_host: int = limit(1, 1, 1000)
    """How many nodes share this host. They divide the default of `memory_bytes`."""

    memory_bytes: int = limit(0, 0, 1 << 50)
    """Memory for this node and its worker processes together, at least 256 MiB. A long command that needs
    more gets the error OOM, and changes nothing. Above 2 GiB, the row cache grows. Below 1216 MiB, caches and
    buffers that have their default sizes shrink, and so do `client.bulk_bytes_max` and `client.max_clients`.
    0: a quarter of the host or container. If that is less than 3 GiB: three quarters, up to 3 GiB. Give all
    nodes the same memory."""

    watchdog_s: int = limit(20, 0, 24 * 60 * 60)
    """A node that is stuck for this many seconds in one command exits. A whole log entry may take 15 times as
    long. The last line of the node's log names the entry and the command. Waits for the disk or a processor,
    and pauses of the process, do not count. 0: never. After the restart, the node retries the entry in a
    worker process, for three quarters of this time."""

    drain_ms: int = limit(0, 0, _DAY_MS)
    """How long a stopping node goes on serving after it has turned unready. Make it longer than your load
    balancer needs to notice that. Then blocked clients are closed, and consumers have as long again, up to 2
    s, to finish their jobs. A second SIGTERM ends both waits.
    """

    def __post_init__(self) -> None:
        check_ranges("node", self)
        if 0 < self.memory_bytes < MEMORY_BYTES_MIN:
            raise ConfigError(
                f"node.memory_bytes is {self.memory_bytes}; it must be at least {MEMORY_BYTES_MIN} "
                f"({MEMORY_BYTES_MIN // MIB} MiB), or 0 for a share of the host. A node cannot work with less"
            )


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConfig:
    """[client]: the port for Redis clients, and limits for them."""

    listen: str
    """Address for Redis clients, host:port. Default: that in `cluster.members`, or 127.0.0.1:6379. For every
    port, the host 0.0.0.0 means all addresses of IPv4, [::] those of IPv6, and * both."""

    more_hosts: tuple[str, ...] = ()
    """Further hosts on which the port of `listen` is open, such as ["127.0.0.1", "-::1"]. As with `bind` in
    Redis, an address that begins with "-" is skipped if this host does not have it."""

    tls: str = OFF
    """TLS on this port: "off", "optional" or "required". "optional" also serves connections without TLS, so
    that a running cluster can change to TLS. The certificate is in [tls]."""

    announce: str = ""
    """Address that clients are told for this node, host:port: behind a published port or a load balancer, or
    if `listen` is 0.0.0.0. Other nodes need not reach it. Empty: this node's address in `cluster.members`, or
    else `listen`. If a member restarts with another address, the cluster stores that one."""

    advertise: str = ""
    """The earlier name of `announce`. It counts only if the node is not in `cluster.members`."""

    sentinel_listen: str = NO_ADDRESS
    """Address of a second port, host:port, on which this node is only a Redis Sentinel. Some drivers insist
    on that; most accept `listen` as their sentinel. It has the same users and TLS. "": no such port."""

    sentinel_announce_port: int = limit(0, 0, 65_535)
    """The port that clients are told for `sentinel_listen`, with the host of `announce`. 0: its own."""

    unixsocket: str = ""
    """Path of a Unix socket for Redis clients, in addition to `listen`. It has the same users and passwords,
    and never uses TLS. With --port 0, a single node has only this socket. Its clients count as being on
    this host. The path can have at most 107 bytes. "": no socket."""

    unixsocketperm: int = 0
    """Permissions of `unixsocket`, in octal digits as for chmod: 700 for the user of the node, 770 for its
    group too. A client needs write permission. 0: as the umask says."""

    standalone: bool = False
    """Describe this node as one plain Redis, without a cluster or replicas, as the proxy does. It is for
    applications that adapt to what a server says, such as JuiceFS and Nchan."""

    cluster_replies: bool = True
    """Describe the nodes in CLUSTER SLOTS, NODES and the like. With false, these commands fail as in a
    standalone Redis, so that no driver chooses Cluster mode by itself."""

    follower_role: str = MASTER
    """What a follower calls itself in ROLE, INFO and HELLO: "master" or "replica". It takes writes in both
    cases. "replica" is for drivers that want exactly one master, or that look for a replica to read from."""

    requirepass: str = secret()
    """Password that clients must send with AUTH or HELLO, as in Redis. The user is `default`. All nodes of a
    cluster need the same password. Use a long random one, for example from `openssl rand -hex 32`: an
    attacker may try passwords as fast as the network allows. Without a password, the node serves only clients
    on its own host.
    """

    requirepass_file: str = ""
    """File that contains only the password, in one line. Use it instead of `requirepass`. It should have mode
    600."""

    acl_file: str = ""
    """File for ACL SAVE and ACL LOAD, in Redis's format. Users are replicated and durable without it."""

    slowlog_slower_than_us: int = limit(10_000, -1, (1 << 31) - 1)
    """SLOWLOG shows commands that keep the node busy for this many microseconds or longer. -1: none."""

    slowlog_max: int = limit(128, 0, 100_000)
    """How many commands SLOWLOG keeps."""

    latency_threshold_ms: int = limit(0, 0, (1 << 31) - 1)
    """LATENCY records commands that keep the node busy for this many milliseconds or longer. 0: none."""

    busy_reply_ms: int = limit(BUSY_REPLY_MS, 0, (1 << 63) - 1)
    """From 1 to 4999: when a long script has run for this many milliseconds, reads and writes get BUSY at
    once, as in Redis. Otherwise reads go on, and writes wait for `request_timeout_ms`."""

    latency_tracking: bool = True
    """Whether `INFO latencystats` shows percentiles of the time of each command."""

    latency_percentiles: str = "50 99 99.9"
    """The percentiles that `INFO latencystats` shows: numbers from 0 to 100, with spaces between them."""

    large_collection_elements: int = limit(1_000_000, 0, 1 << 40)
    """If a command uses a collection with more elements than this, the metrics and the log show it. It may be
    a queue without a consumer. 0: no limit.
    """

    large_collection_bytes: int = limit(256 * MIB, 0, 1 << 50)
    """As `large_collection_elements`, for the bytes of a collection. 0: no limit."""

    acl_log_max: int = limit(128, 0, 100_000)
    """How many entries ACL LOG keeps: commands that a user may not run, and wrong passwords."""

    tracking_keys_max: int = limit(1_000_000, 0, 1 << 40)
    """How many keys this node tracks for client-side caching (CLIENT TRACKING). Above it, the oldest keys are
    invalidated. 0: no limit. Their names never take more than 128 MiB.
    """

    trust_network: bool = False
    """Serve clients on other hosts without a password. Anybody who can reach the port can then read, change
    and delete all data.
    """

    max_clients: int = limit(10_000, 1, 1_000_000)
    """Maximum number of connections, as in Redis. Above it, a new connection closes the oldest one that
    is not authenticated. If all are, the new one is refused. Each connection needs a file descriptor: the
    node lowers this value if the hard limit on open files has no room for it.
    """

    park_ms: int = limit(3000, 0, _DAY_MS)
    """How long a command waits if there is no leader. After that, it is refused with CLUSTERDOWN and is not
    executed. The default is longer than several elections, so that clients notice a pause and no error. 0:
    refuse at once."""

    request_timeout_ms: int = limit(5000, 10, _DAY_MS)
    """How long a command may take after it was sent to the leader. After that, the client gets TIMEOUT, and
    cannot know whether the command is executed. The value must be at least `park_ms`. Otherwise clients would
    get TIMEOUT instead of CLUSTERDOWN, which says that the command was not executed."""

    max_stale_ms: int = limit(5000, 0, _DAY_MS)
    """Maximum staleness of the reads of a connection after READONLY. Such reads do not ask the leader, so
    they work even if there is none. If the node's data is older, they wait like other reads. READONLY has no
    effect on a leader, nor on a connection that was open while its node led. 0: it never has an effect. A
    healthy follower is about as fresh as a replica of Redis.
    """

    bulk_bytes_max: int = limit(64 * MIB, 1, 64 * MIB)
    """Maximum size of one argument, which is a key or a value."""

    arguments_max: int = limit(4_194_304, 1, 4_194_304)
    """Maximum number of arguments of one command. Memory is only used for arguments that have arrived."""

    inline_bytes_max: int = limit(64 * KIB, 64, MIB)
    """Maximum length of an inline command and of a header line, as in Redis."""

    query_buffer_bytes_max: int = limit(128 * MIB, 65, 4 * GIB)
    """Maximum size of one command. It is also the limit for data of one client that was received and not yet
    parsed. The default has room for twice the longest argument."""

    output_buffer_bytes_max: int = limit(256 * MIB, KIB, 4 * GIB)
    """Maximum memory for all clients together: replies that they have not read, waiting requests and
    incomplete requests. Above it, the node closes the clients that use the most. A client whose unread
    replies take half of this memory must read some of them before its next commands are executed. If it sends
    a whole pipeline first, the node keeps the requests while this memory has room. Without room, it closes a
    client that keeps sending, and reads nothing for 15 s."""

    subscriber_bytes_max: int = limit(32 * MIB, 0, 1 << 40)
    """A subscriber or monitor that has more unread messages is disconnected, as in Redis. 0: only
    `output_buffer_bytes_max` applies."""

    subscriber_soft_bytes_max: int = limit(8 * MIB, 0, 1 << 40)
    """A subscriber or monitor may have more unread messages than this only for `subscriber_soft_s`. 0: there
    is no such limit."""

    subscriber_soft_s: int = limit(60, 0, (1 << 31) - 1)
    """Seconds for which a client may exceed `subscriber_soft_bytes_max`."""

    in_flight_bytes_max: int = limit(64 * MIB, KIB, 4 * GIB)
    """Maximum size of the writes of all clients that wait for their commit. Above it, the node reads no more
    requests until some of these writes are committed."""

    in_flight_bytes_hard_max: int = limit(256 * MIB, KIB, 16 * GIB)
    """If the writes that wait for their commit are larger than this, further commands are refused with BUSY.
    Only commands that the node had read before it stopped reading can reach this limit."""

    idle_timeout_s: int = limit(0, 0, 365 * 24 * 60 * 60)
    """Seconds without a request after which a connection is closed. 0: never, as in Redis."""

    notify_keyspace_events: str = ""
    """Keyspace notifications that this node publishes: the letters of Redis's `notify-keyspace-events`. For
    example, "Ex" tells subscribers which keys have expired, and "KEA" tells them about all changes. CONFIG
    SET changes this on all nodes.
    """

    group_commands_max: int = limit(1024, 1, 65_536)
    """Maximum number of commands of one connection that are executed together. Between the parts of a
    longer pipeline, the node executes commands of other connections.
    """

    def __post_init__(self) -> None:
        check_ranges("client", self)
        assert self.requirepass or not self.requirepass_file, "loader.py reads the file"
        if self.advertise:
            check_address("client.advertise", self.advertise)
        if self.announce:
            check_destination("client.announce", self.announce)
        if self.listen != NO_ADDRESS:
            check_address("client.listen", self.listen)
        for host in self.more_hosts:
            check_address("client.more_hosts", address_of(host.removeprefix("-"), 1))
        if self.sentinel_listen != NO_ADDRESS:
            check_address("client.sentinel_listen", self.sentinel_listen)
        if not self.unixsocket.isprintable():
            raise ConfigError(f"client.unixsocket is {self.unixsocket!r}; a path has no control characters")
        socket_mode(self.unixsocketperm)
        if self.follower_role not in (MASTER, REPLICA):
            raise ConfigError(
                f'client.follower_role is {self.follower_role!r}; it must be "{MASTER}" or "{REPLICA}"'
            )
        if self.standalone and self.follower_role == REPLICA:
            raise ConfigError(
                f'client.follower_role is "{REPLICA}", but with client.standalone each node is a master. '
                "Remove the former, or set client.standalone = false"
            )
        for word in self.latency_percentiles.split():
            if not (word.isascii() and word.replace(".", "", 1).isdigit() and float(word) <= 100):
                raise ConfigError(f"client.latency_percentiles has {word!r}; it takes numbers from 0 to 100")
        if not set(self.notify_keyspace_events) <= set(KEY_EVENT_LETTERS):
            raise ConfigError(
                f"client.notify_keyspace_events is {self.notify_keyspace_events!r}; it must consist of the "
                f"letters {KEY_EVENT_LETTERS}, which mean what they mean in Redis"
            )
        if self.query_buffer_bytes_max < self.bulk_bytes_max + self.inline_bytes_max:
            raise ConfigError(
                f"client.query_buffer_bytes_max is {self.query_buffer_bytes_max}; it must be at least "
                f"client.bulk_bytes_max plus client.inline_bytes_max "
                f"({self.bulk_bytes_max + self.inline_bytes_max}). Otherwise the longest argument "
                f"cannot be sent"
            )
        if self.request_timeout_ms < self.park_ms:
            raise ConfigError(
                f"client.request_timeout_ms is {self.request_timeout_ms}; it must be at least client.park_ms "
                f"({self.park_ms}). Otherwise clients get an uncertain TIMEOUT instead of CLUSTERDOWN"
            )
        if self.in_flight_bytes_hard_max < self.in_flight_bytes_max:
            raise ConfigError(
                f"client.in_flight_bytes_hard_max is {self.in_flight_bytes_hard_max}; it must be at least "
                f"client.in_flight_bytes_max ({self.in_flight_bytes_max}). The node first stops reading, and "
                f"only then refuses commands"
            )

    @property
    def hosts(self) -> list[str]:
        """The host of `listen`, and `more_hosts`."""
        more = [host.removeprefix("-").strip("[]") for host in self.more_hosts]
        return [parse_address(self.listen)[0], *more] if self.listen else []


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerConfig:
    """[peer]: the port for the other nodes, and the connections to them."""

    listen: str
    """Address for the other nodes, host:port. Default: that in `cluster.members`, or 100 above the client
    port. A single node without `cluster.secret` keeps it on loopback."""

    tls: str = ""
    """TLS between nodes: "off", "optional" or "required". Empty: as `client.tls`. "optional" also serves
    connections without TLS, so that a running cluster can change to TLS. With TLS, nodes need certificates
    that `tls.ca_file` has signed. Only a written "required" lets them replace `cluster.secret`."""

    announce: str = ""
    """Address at which the other nodes reach this port, host:port. Empty: this node's address in
    `cluster.members`, or else `listen`. If a member restarts with another address, the cluster stores that
    one. That needs a quorum of the other members, so change one node at a time."""

    advertise: str = ""
    """The earlier name of `announce`. It counts only if the node is not in `cluster.members`."""

    trust_network: bool = False
    """Listen on an address that other hosts can reach, without `cluster.secret`. Anybody who can reach the
    port, also another user of this host, can then read, change and delete all data, and stop the cluster.
    """

    queue_bytes_max: int = limit(64 * MIB, 64 * KIB, 4 * GIB)
    """Maximum size of the messages that wait for one peer. Further messages are dropped, and Raft sends them
    again. This limits the memory that a slow peer needs on this node."""

    frame_bytes_max: int = limit(MIB, 2 * KIB, 64 * MIB)
    """Maximum length of a frame. A connection that announces a longer one is closed."""

    fragment_bytes: int = limit(256 * KIB, KIB, 32 * MIB)
    """A longer message is sent in fragments of this size, with heartbeats between them."""

    message_bytes_max: int = limit(512 * MIB, KIB, 8 * GIB)
    """Maximum size of a message that arrives in fragments. The largest batch must fit."""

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
        if self.listen != NO_ADDRESS:
            check_address("peer.listen", self.listen)
        if self.advertise:
            check_address("peer.advertise", self.advertise)
        if self.announce:
            check_destination("peer.announce", self.announce)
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
    """Address for GET /metrics, /livez, /readyz, /servez and the status page at /, host:port. Default: on
    loopback, 200 above the client port."""

    status_page: bool = True
    """Show the state of the cluster at /. Visitors without a login see no addresses and no events."""

    tls: str = OFF
    """TLS on this port: "off", "optional" or "required". "optional" also serves connections without TLS, so
    that programs can change to TLS. The certificate is in [tls]."""

    def __post_init__(self) -> None:
        if self.listen != NO_ADDRESS:
            check_address("http.listen", self.listen)


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsConfig:
    """[tls]: the certificate of this node, for all ports with TLS. Changed files are reloaded."""

    certificate_file: str = ""
    """File with the certificate, in PEM format. Intermediate certificates follow in the same file."""

    key_file: str = ""
    """File with the private key, without a password. Empty: it is in `certificate_file`. It should have mode
    600."""

    ca_file: str = ""
    """File with the certificate authorities (CAs) that sign the certificates of nodes and clients. For nodes,
    use a CA of your own: whoever has a certificate from it can join.
    """

    verify_clients: bool = False
    """Accept only Redis clients that have a certificate from `ca_file`, like `tls-auth-clients` in Redis."""

    def __post_init__(self) -> None:
        if self.verify_clients and not self.ca_file:
            raise ConfigError(
                "tls.verify_clients is true, so tls.ca_file must name the certificate authority"
            )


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
    sets the name, and the data directory stores it. With `members`, the default is "respraft"."""

    init: bool = False
    """A node that has no data, no `members`, no `join` and no `learner` creates a new cluster, as with
    RAFT.CLUSTER INIT. Otherwise it waits for RAFT.CLUSTER INIT or JOIN. Default: true, unless the node has a
    secret, other hosts can reach its peer port, or a file sets `peer.listen`. For such a node, prefer
    `respraft member init`: while this is true, a node that has lost its disk starts empty."""

    init_wait: bool = True
    """A node that creates a cluster alone may be a member that has lost its disk. So at that first start, its
    clients wait until former peers would have dialled it: `peer.reconnect_ms_max` and a quarter of
    `peer.handshake_timeout_ms`. RAFT.CLUSTER INIT and the first node of `cluster.members` wait as long before
    they create a cluster. Turn this off only for throwaway nodes, as in tests."""

    members: tuple[MemberConfig, ...] = ()
    """The nodes that form the cluster at its first start. After that, the members are in the cluster's log,
    and this list can only give them new addresses. The short form is "1=HOST:PORT,2=HOST:PORT", with the
    addresses for clients. If a peer port is not 100 above the client port, add @PORT or @HOST:PORT."""

    join: tuple[str, ...] = ()
    """Client addresses of members, host:port. A node without data joins their cluster, and replaces a dead
    member that has the same peer address. So does a node that has run alone and has taken no write. Any other
    member stays in its cluster. With `members`, the listed nodes form a cluster only if none answers here,
    and a node that is not listed gets its id from the cluster."""

    learner: bool = False
    """This node joins as a learner, which receives all data and has no vote, and never creates a cluster by
    itself. The setting counts only when the node joins. A member keeps its role until `respraft member
    promote` or `demote`, and a node that replaces a member gets the role of that member."""

    rejoin_after_removal: bool = False
    """A node that was removed sets its data aside at its next start, and joins as a new member. This needs
    `join`. It is for a Kubernetes pod that finds its old volume."""

    feature_level_max: int = limit(0, 0, 1000)
    """Keeps a downgrade possible. The feature level says which release's commands and data formats the
    cluster uses. While any member has this setting, the level does not rise above it, so you can go back to
    the earlier release until you run `respraft member confirm-upgrade`. 0: no limit. See docs/upgrade.md."""

    secret: str = secret(lines_max=SECRETS_MAX)
    """Secret text that nodes use to prove that they belong to this cluster. All nodes need the same secret.
    Use a long random one, for example from `openssl rand -hex 32`. Without a secret, `peer.listen` must be an
    address that only this host can reach.
    """

    secret_file: str = ""
    """File that contains only the secret, in one line. Use it instead of `secret`. It should have mode 600.
    The node notices changes of the file. To replace the secret while the cluster runs, add the new one as a
    second line on all nodes, and then remove the old one on all nodes."""

    secret_optional: bool = False
    """Also accept nodes that have no secret. The secret then protects nothing, so use this only while you add
    it to a running cluster, or remove it: see "Add or remove the cluster secret" in docs/security.md."""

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
        for address in self.join:
            check_address("cluster.join", address)
        if self.rejoin_after_removal and not self.join:
            raise ConfigError("cluster.rejoin_after_removal is true, so cluster.join must name a member")
        assert self.secret or not self.secret_file, "loader.py reads the file"
        shortest = min(map(len, self.secret.split("\n")))
        if self.secret and shortest < SECRET_CHARACTERS_MIN:
            raise ConfigError(
                f"cluster.secret has {shortest} characters; it must have at least "
                f"{SECRET_CHARACTERS_MIN}, because an attacker can guess a shorter one. Use the output of "
                f"`openssl rand -hex 32`"
            )
        if len(self.members) > _MEMBERS_MAX:
            raise ConfigError(
                f"cluster.members lists {len(self.members)} nodes; at most {_MEMBERS_MAX} are possible"
            )
        check_distinct("cluster.members", "id", (str(member.id) for member in self.members))
        addresses = [address for member in self.members for address in (member.peer, member.client)]
        check_distinct("cluster.members", "address", addresses)


TIMERS: Final = ("raft.heartbeat_ms", "raft.election_timeout_ms")


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftConfig:
    """[raft]: timing and size limits of the consensus core. Use the same values on every node."""

    heartbeat_ms: int = limit(100, TICK_MS, 60_000)
    """A leader that has sent nothing else for this long sends a heartbeat. A multiple of 10 ms. If neither
    this nor `election_timeout_ms` is set, a server sends one every 60 ms."""

    election_timeout_ms: int = limit(500, 5 * TICK_MS, ELECTION_TIMEOUT_MS_MAX)
    """A follower starts an election if it has not heard from a leader for this long, or up to twice as long:
    the exact time is random. So this value limits the pause when a leader fails. If disks or the network are
    slow, a candidate waits longer for its votes. A multiple of 10 ms. To change it, restart the nodes
    one by one. If neither this nor `heartbeat_ms` is set, a server gives up a silent leader after 200 ms, or
    after up to 1 s if heartbeats have been late or values are very large."""

    read_mode: str = "read-index"
    """How a leader makes sure that it still leads before it answers reads. "read-index": it sends a round of
    heartbeats, which all waiting reads share. "lease": after it has sent a round that a majority answers, it
    needs no other round for 85 % of `lease_ms`. This saves time, but relies on the clocks: no node's
    monotonic clock may run more than 15 % faster than another one's, and no clock may stop while others run,
    as in a suspended virtual machine. The leader's setting counts. To change it, restart the nodes one by
    one."""

    lease_ms: int = limit(20, 1, ELECTION_TIMEOUT_MS_MAX)
    """With `read_mode = "lease"`: how long the voters elect nobody after a heartbeat. A failover waits for
    this time. It should be several round trips between the nodes, or reads need a round nearly as often as
    without a lease. The election timeout is its limit."""

    append_bytes_max: int = limit(MIB, 1, 256 * MIB)
    """Maximum size of the log entries in one AppendEntries message. A larger entry is sent alone."""

    inflight_appends_max: int = limit(128, 1, 65_536)
    """Maximum number of AppendEntries messages that one follower has not answered yet."""

    inflight_bytes_max: int = limit(16 * MIB, 1, 4 * GIB)
    """Maximum size of the AppendEntries messages that one follower has not answered yet. It limits the memory
    that the leader needs for a slow follower."""

    entry_cache_bytes: int = limit(8 * MIB, 0, 4 * GIB)
    """Memory for recent log entries. Entries that are sent to followers or applied are nearly always
    there."""

    unwritten_bytes_max: int = limit(128 * MIB, KIB, 16 * GIB)
    """Maximum size of the log entries that wait for the leader's own disk. Above it, the leader appends no
    entries for a while. Nothing else limits them, because the other nodes can commit entries without the
    leader's disk. The default is twice `client.in_flight_bytes_max`; only a failing disk is that far
    behind."""

    batch_commands_max: int = limit(4096, 1, 65_536)
    """Maximum number of commands in one log entry."""

    batch_bytes_max: int = limit(256 * KIB, 1, 256 * MIB)
    """Maximum size of the commands in one log entry. A larger command has an entry for itself."""

    pack_bytes_min: int = limit(KIB, 0, 4 * GIB)
    """Log entries of at least this size are compressed with LZ4 if that saves an eighth of it: on the
    network, in the logs and in memory.
    """

    compact_bytes: int = limit(64 * MIB, KIB, 64 * GIB)
    """When this much log was applied, the node flushes its state to disk and compacts the log. This limits
    the size of the log, and the time of a start after a crash.
    """

    compact_entries: int = limit(50_000, 1, 1_000_000_000)
    """The same limit as a number of entries. Replaying an entry has a fixed cost, however small it is."""

    keep_bytes: int = limit(AUTOMATIC, AUTOMATIC, 64 * GIB)
    """Size of the applied log that compaction keeps, so that a member that was down needs no snapshot. -1:
    all that the member has missed, as long as that is smaller than the data and the disk has room. While all
    members are connected and keep up, a log above 1 MiB keeps only the last 10 to 30 seconds."""

    keep_entries: int = limit(AUTOMATIC, AUTOMATIC, 1_000_000_000)
    """The same limit as a number of entries. The limit that keeps fewer entries counts. -1: only the size
    counts."""

    keep_bytes_max: int = limit(AUTOMATIC, AUTOMATIC, 1024 * GIB)
    """Maximum size of the log that is kept for members that are behind or receive a snapshot, and for the
    archive. -1: twice the size of the data, at least 1 GiB, plus all that is written during the snapshot. If
    you set a size, it must exceed what clients write during a snapshot transfer, or the transfer fails. The
    log takes at most half of the spare disk space."""

    def __post_init__(self) -> None:
        check_ranges("raft", self)
        if AUTOMATIC < self.keep_bytes_max < KIB:
            raise ConfigError(
                f"raft.keep_bytes_max is {self.keep_bytes_max}; it must be at least {KIB}, or {AUTOMATIC} "
                "for a limit that follows the data and the disk"
            )
        if self.read_mode not in READ_MODES:
            raise ConfigError(
                f"raft.read_mode is {self.read_mode!r}; it must be {' or '.join(map(repr, READ_MODES))}"
            )
        for key, value in (
            ("heartbeat_ms", self.heartbeat_ms),
            ("election_timeout_ms", self.election_timeout_ms),
        ):
            if value % TICK_MS:
                raise ConfigError(f"raft.{key} is {value}; it must be a multiple of {TICK_MS}")
        least = _ELECTION_PER_HEARTBEAT_MIN * self.heartbeat_ms
        if self.election_timeout_ms < least:
            raise ConfigError(
                f"raft.election_timeout_ms is {self.election_timeout_ms}; it must be at least "
                f"{_ELECTION_PER_HEARTBEAT_MIN} times raft.heartbeat_ms, which is {least}. Otherwise a "
                f"few lost heartbeats cause an election"
            )

    @property
    def heartbeat_ticks(self) -> int:
        """`heartbeat_ms` in ticks of the core."""
        return self.heartbeat_ms // TICK_MS

    @property
    def election_ticks(self) -> int:
        """`election_timeout_ms` in ticks of the core."""
        return self.election_timeout_ms // TICK_MS


def save_points(text: str) -> list[tuple[int, int]]:
    """Return the seconds and the changes of each point in `storage.save`. Raises ConfigError."""
    words = text.split()
    if len(words) % 2 or not all(word.isascii() and word.isdigit() and len(word) < 20 for word in words):
        raise ConfigError('storage.save takes pairs of seconds and changes, such as "3600 1", or "" for none')
    return list(zip(map(int, words[::2]), map(int, words[1::2]), strict=True))


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageConfig:
    """[storage]: memory for the data, and the files of Redis. Acknowledged writes are always durable."""

    state_write_buffer_bytes: int = limit(128 * MIB, MIB, 4 * GIB)
    """Memory for changes to the data before they are written to a file. A higher value gives fewer and larger
    files, and a longer start after a crash. The default has room for about 150,000 small keys that change."""

    row_cache_bytes: int = limit(0, 0, 1024 * GIB)
    """Memory for the cache of keys and elements. A million keys of 100 bytes need 320 MiB. 0: 32 MiB, and
    what `node.memory_bytes` has above 2 GiB, up to half of it. The cache is too small if
    `row_cache_evicted_bytes` of INFO grows quickly.
    """

    block_cache_bytes: int = limit(36 * MIB, MIB, 1024 * GIB)
    """Memory for RocksDB's block cache. Raise it if the host has free memory. Indexes and filters get
    memory in addition, within `node.memory_bytes`.
    """

    free_bytes_min: int = limit(128 * MIB, 0, 1024 * GIB)
    """If a node has less free disk space, all nodes refuse commands that add data, with the error OOM. Reads
    and deletions still work. 0: never.
    """

    free_bytes_warn: int = limit(GIB, 0, 1024 * GIB)
    """If the node has less free disk space, it logs a warning."""

    compare_interval_s: int = limit(60 * 60, 0, 365 * 24 * 60 * 60)
    """Seconds between two consistency checks, which compare all data on all nodes. A node whose data differs
    from that of the majority stops serving clients until it has copied the data of the leader. For a check,
    each node reads all its data, and uses about a twentieth of one processor. The leader's setting counts.
    0: never.
    """

    dbfilename: str = ""
    """The RDB file in the data directory, which a first start loads, and which SAVE and BGSAVE write. Empty:
    dump.rdb, if that exists."""

    save: str = ""
    """Save points, as in Redis. With "3600 1 60 100", the node writes its RDB file an hour after the last one
    if there was a write, or after a minute if there were 100. A single node then also saves when it stops. A
    redis.conf has the defaults of Redis."""

    renew_files: bool = False
    """Lets a data directory of 0.6.0 or older save by itself, at its save points and at a stop. The directory
    remembers that. Newer ones do not need it."""

    appendonly: str = ""
    """What a first start loads from the directory of a Redis: the AOF with "yes", the RDB file with "no".
    Empty: the one that is there. With "yes", each save also renews the AOF, and a single node saves when it
    stops."""

    appenddirname: str = "appendonlydir"
    """The directory of the AOF that a first start loads, in the data directory."""

    appendfilename: str = "appendonly.aof"
    """The prefix of the AOF's file names. Before Redis 7, the name of the only file."""

    aof_load_truncated: bool = True
    """If an AOF is cut off in the middle of a command or a transaction, load it up to there. With false, the
    node refuses the file."""

    def __post_init__(self) -> None:
        check_ranges("storage", self)
        save_points(self.save)
        if self.appendonly not in ("", "yes", "no"):
            raise ConfigError(f'storage.appendonly is {self.appendonly!r}; it must be "yes", "no" or empty')
        for key, name in (
            ("dbfilename", self.rdb_name),
            ("appenddirname", self.appenddirname),
            ("appendfilename", self.appendfilename),
        ):
            if name in ("", ".", "..") or "/" in name or "\0" in name:
                raise ConfigError(f"storage.{key} is {name!r}; it must be a name without a directory")
            if name in TABLE or name.endswith(".json"):
                raise ConfigError(f"storage.{key} is {name!r}; a node has a file of its own with such a name")

    @property
    def rdb_name(self) -> str:
        """The name of the RDB file in the data directory."""
        return self.dbfilename or "dump.rdb"


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupConfig:
    """[backup]: scheduled backups.

    Each node that has a directory here makes its own, so the loss of one host is not the loss of all backups.
    `respraft restore` makes a new cluster from one of them.
    """

    directory: str = ""
    """Where this node writes its backups: a directory on another disk than that of the data, or
    s3://bucket/prefix. Empty: it makes none."""

    interval_s: int = limit(24 * 60 * 60, 1, 365 * 24 * 60 * 60)
    """Seconds from one backup to the next. A restart does not change when the next one is due."""

    keep: int = limit(7, 1, 100_000)
    """How many backups of this node stay in the directory. The oldest ones are deleted after a new one is
    complete. Extra backups, such as those after resharding, are counted separately."""

    archive: bool = False
    """Also copy each applied log entry to the directory, within seconds. `respraft restore --until` can then
    restore any moment since the oldest backup."""

    archive_interval_ms: int = limit(2000, 100, 60_000)
    """How long a write may wait until it is copied to the archive. Object storage charges for each copy.
    After 20 s without a write, a node writes to the archive only once a minute."""

    def __post_init__(self) -> None:
        check_ranges("backup", self)
        if "://" in self.directory:
            bucket_and_key(self.directory)
        if self.archive and not self.directory:
            raise ConfigError("backup.archive needs a directory or bucket. Set backup.directory too")


@dataclass(frozen=True, slots=True, kw_only=True)
class OfRedis:
    """What a redis.conf and the flags of redis-server say besides keys (`cli/redis_conf/`)."""

    has_file: bool = False
    idle: tuple[str, ...] = ()
    """The directives that hold already, or only tune Redis."""
    replicated: Mapping[str, int] = field(default_factory=dict)
    """Settings of the whole cluster."""
    users: Mapping[bytes, tuple[bytes, ...]] | None = field(default=None, repr=False)
    """The ACL rules of all users. None: they say nothing about users."""
    user_lines: Mapping[bytes, tuple[bytes, ...]] = field(default_factory=dict, repr=False)
    """The same, even if the only line just repeats `requirepass`."""
    has_aclfile: bool = False
    """The users are those of `client.acl_file`."""
    has_password: bool = False
    """They have `requirepass`."""
    has_more_databases: bool = False
    """`databases` is higher than a node allows."""
    wants_peer_tls: bool = False
    """They have `tls-replication` or `tls-cluster`."""
    disabled: frozenset[bytes] = frozenset()
    """The commands that `rename-command` turns off, in upper case."""
    missing_dir: Path | None = None
    """What a `dir` line names, if it does not exist."""
    saves_on: Mapping[str, bool] = field(default_factory=dict)
    """Whether SIGTERM and SIGINT save, if `shutdown-on-sigterm` or `shutdown-on-sigint` says so."""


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
    """The file that it was read from."""
    origins: Mapping[str, str] = field(default_factory=dict, compare=False)
    """The file, flag or variable of each key that somebody has set."""
    automatic_timers: bool = field(default=False, compare=False)
    """It is a server's, and nobody has set one of `TIMERS`. So there is a silence timeout."""
    awaits_init: bool = field(default=False, compare=False)
    """`cluster.init` is false only because the node has a secret or an open peer port. The node still founds
    a cluster on the files of Redis, and rejoins one that has a member at its address."""
    warnings: tuple[str, ...] = field(default=(), compare=False)
    """About what was ignored, or is better written in another way."""
    redis: OfRedis = field(default_factory=OfRedis, compare=False)

    @property
    def listeners(self) -> dict[str, str]:
        """The addresses on which the node listens, by their keys."""
        addresses = {
            "client.listen": self.client.listen,
            "client.sentinel_listen": self.client.sentinel_listen,
            "peer.listen": self.peer.listen,
            "http.listen": self.http.listen,
        }
        return {key: address for key, address in addresses.items() if address != NO_ADDRESS}

    @property
    def announced(self) -> tuple[str, str]:
        """The addresses of this node for peers and for clients. One from `listen` may be a wildcard."""
        own = next((member for member in self.cluster.members if member.id == self.node.id), None)
        peer, client = self.peer, self.client
        return (
            peer.announce or (own.peer if own else peer.advertise or peer.listen),
            client.announce or (own.client if own else client.advertise or client.listen),
        )

    @property
    def implies_peer_tls(self) -> bool:
        """Whether links between nodes need TLS although `peer.tls` is unset (`node/trust.py`)."""
        is_wanted = self.client.tls == REQUIRED or (self.redis.wants_peer_tls and self.tls.certificate_file)
        return bool(is_wanted) and not self.peer.tls

    @property
    def peer_tls(self) -> str:
        """`peer.tls`, or the mode that it follows."""
        return REQUIRED if self.implies_peer_tls else self.peer.tls or self.client.tls

    def __post_init__(self) -> None:
        check_distinct(", ".join(self.listeners), "address", self.listeners.values())
        member_ids = [member.id for member in self.cluster.members]
        if member_ids and self.cluster.join and self.node.id not in member_ids:
            # Such an id is the ordinal of a pod. A node that has replaced a founder may have it already.
            object.__setattr__(self, "node", replace(self.node, id=0))
        elif member_ids and not self.node.id:
            raise ConfigError("node.id is missing; it says which of cluster.members this node is")
        elif member_ids and self.node.id not in member_ids:
            raise ConfigError(
                f"node.id is {self.node.id}, but cluster.members lists only "
                f"{', '.join(map(str, sorted(member_ids)))}; add this node to the list, or correct node.id. "
                "To add it to a running cluster, set cluster.join"
            )
        if self.client.standalone and (self.node.sharded or self.node.group):
            raise ConfigError(
                f"node.{'group' if self.node.group else 'sharded'} is set, but client.standalone hides the "
                "slots that the clients of a sharded cluster need. Set client.standalone = false"
            )
        self._check_tls()
        finds_cluster = self.cluster.init or self.awaits_init or self.cluster.members or self.cluster.join
        if self.redis.users is not None and (self.node.group or self.node.sharded or not finds_cluster):
            raise ConfigError(
                "a node cannot load `user` lines or an aclfile if it is sharded, or waits for RAFT.CLUSTER. "
                "Remove them, start with --requirepass and --client-acl-file FILE, and send ACL LOAD once"
            )
        proved = self.cluster.secret or self.peer.tls == REQUIRED
        if is_exposed(self.peer.listen) and not (proved or self.peer.trust_network):
            raise ConfigError(
                f"peer.listen is {self.peer.listen}, which other hosts can reach, and cluster.secret is "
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
        modes = {"client": self.client.tls, "peer": self.peer.tls or OFF, "http": self.http.tls}
        for section, mode in modes.items():
            if mode not in MODES:
                raise ConfigError(f"{section}.tls is {mode!r}; it must be one of {', '.join(MODES)}")
            if mode != OFF and not self.tls.certificate_file:
                raise ConfigError(f"{section}.tls is {mode}, so tls.certificate_file must name a certificate")
        if modes["peer"] != OFF and not self.tls.ca_file:
            raise ConfigError(
                f"peer.tls is {self.peer.tls}, so tls.ca_file must name the CA that has signed the "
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
