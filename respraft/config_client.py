"""The section [client] of the configuration."""

from dataclasses import dataclass
from typing import Final

from respraft.config_tls import OFF
from respraft.config_value import (
    GIB,
    KIB,
    MIB,
    NO_ADDRESS,
    ConfigError,
    check_address,
    check_ranges,
    limit,
    secret,
)

_DAY_MS: Final = 24 * 60 * 60 * 1000
KEY_EVENT_LETTERS: Final = "Ag$lshzxeKEtmdn"
"""Letters that `notify_keyspace_events` may contain, as in Redis."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConfig:
    """[client]: the port for Redis clients, and limits for them."""

    listen: str
    """Address for Redis clients, host:port."""

    tls: str = OFF
    """TLS on this port: "off", "optional" or "required". "optional" also serves connections without TLS, so
    that a running cluster can change to TLS. The certificate is in [tls]."""

    advertise: str = ""
    """Address that this node tells clients and other nodes, if it is not `listen`: with network address
    translation, or if `listen` is 0.0.0.0. Only RAFT.CLUSTER INIT and JOIN use it. Members that are listed in
    `cluster.members` have their addresses there."""

    requirepass: str = secret()
    """Password that clients must send with AUTH or HELLO, as in Redis. The user is `default`. All nodes of a
    cluster need the same password. Use a long random one, for example from `openssl rand -hex 32`: an
    attacker may try passwords as fast as the network allows. Without a password, the node serves only clients
    on its own machine."""

    requirepass_file: str = ""
    """File that contains only the password, in one line. Use it instead of `requirepass`. It should have mode
    600."""

    acl_file: str = ""
    """File for ACL SAVE and ACL LOAD, in Redis's format. It is not needed to keep users: all nodes have them,
    also after a restart."""

    slowlog_slower_than_us: int = limit(10_000, -1, (1 << 31) - 1)
    """SLOWLOG shows commands that keep the node busy for this many microseconds or longer. -1: none."""

    slowlog_max: int = limit(128, 0, 100_000)
    """How many commands SLOWLOG keeps."""

    latency_threshold_ms: int = limit(0, 0, (1 << 31) - 1)
    """LATENCY notes commands that keep the node busy for this many milliseconds or longer. 0: none."""

    large_collection_elements: int = limit(1_000_000, 0, 1 << 40)
    """If a command uses a collection with more elements than this, the metrics and the log show it. It may be
    a queue that no program reads. 0: the number of elements does not matter."""

    large_collection_bytes: int = limit(256 * MIB, 0, 1 << 50)
    """As `large_collection_elements`, for the bytes of a collection. 0: the bytes do not matter."""

    acl_log_max: int = limit(128, 0, 100_000)
    """How many refusals ACL LOG shows: commands that a user may not run, and wrong passwords."""

    tracking_keys_max: int = limit(1_000_000, 0, 1 << 40)
    """How many keys this node remembers for clients that cache values (CLIENT TRACKING). Above it, clients
    are told to forget the oldest ones. 0: any number. Their names never take more than 128 MiB."""

    trust_network: bool = False
    """Serve clients on other machines without a password. Anybody who can reach the port can then read,
    change and delete all data."""

    max_clients: int = limit(10_000, 1, 1_000_000)
    """Maximum number of connections, as in Redis. Each one needs a file descriptor. Above it, a new
    connection closes the oldest one that has not sent the password. If all have sent it, the new one is
    refused."""

    park_ms: int = limit(3000, 0, _DAY_MS)
    """How long a command waits if there is no leader. After that, it is refused with CLUSTERDOWN and is not
    executed. The default is longer than several elections, so that clients notice a pause and no error. 0:
    refuse at once."""

    request_timeout_ms: int = limit(5000, 10, _DAY_MS)
    """How long a command may take after it was sent to the leader. After that, the client gets TIMEOUT, and
    cannot know whether the command is executed. The value must be at least `park_ms`. Otherwise clients would
    get TIMEOUT instead of CLUSTERDOWN, which says that the command was not executed."""

    max_stale_ms: int = limit(5000, 10, _DAY_MS)
    """Maximum age of the data that a connection may get after READONLY. Such reads do not ask the leader, so
    they work even if there is none. If the node's data is older, they wait like other reads. READONLY has no
    effect on a leader, nor on a connection that was open while its node led."""

    bulk_bytes_max: int = limit(64 * MIB, 1, 64 * MIB)
    """Maximum size of one argument, which is a key or a value."""

    arguments_max: int = limit(1_048_576, 1, 1_048_576)
    """Maximum number of arguments of one command, as in Redis 6. Memory is only used for arguments that have
    arrived."""

    inline_bytes_max: int = limit(64 * KIB, 64, MIB)
    """Maximum length of an inline command and of a header line, as in Redis."""

    query_buffer_bytes_max: int = limit(128 * MIB, 65, 4 * GIB)
    """Maximum size of one command. It is also the limit for data of one client that was received and not yet
    parsed. The default has room for twice the longest argument."""

    output_buffer_bytes_max: int = limit(256 * MIB, KIB, 4 * GIB)
    """Maximum memory for all clients together: replies that they have not read, waiting requests and
    incomplete requests. Above it, the node closes the clients that use the most. A client whose unread
    replies take half of this memory must read some of them before its next commands are executed. The default
    has room for client libraries that send a whole pipeline before they read a reply."""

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
    """Key events that this node publishes: the letters of Redis's `notify-keyspace-events`. For example, "Ex"
    tells subscribers which keys have expired, and "KEA" tells them about all changes. CONFIG SET
    changes this on all nodes."""

    group_commands_max: int = limit(1024, 1, 65_536)
    """Maximum number of commands of one connection that are executed together. Between the parts of a longer
    pipeline, the node executes commands of other connections."""

    def __post_init__(self) -> None:
        check_ranges("client", self)
        assert self.requirepass or not self.requirepass_file, "config_file.py reads the file"
        if self.advertise:
            check_address("client.advertise", self.advertise)
        if self.listen != NO_ADDRESS:
            check_address("client.listen", self.listen)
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
