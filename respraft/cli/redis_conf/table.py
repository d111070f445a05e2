"""What each directive of Redis 6.2 to 8.8 and of Valkey means for a node."""

import re
from enum import Enum, auto
from typing import Final, NamedTuple


class Kind(Enum):
    KEY = auto()
    """Its value is that of a key."""
    SETTING = auto()
    """It does what CONFIG SET does."""
    SPECIAL = auto()
    """It depends on other directives, or has a syntax of its own."""
    IDLE = auto()
    """It holds already, or only tunes Redis."""
    WARNED = auto()
    """An operator would miss its effect."""
    REFUSED = auto()
    """Ignoring it would change meaning or access."""


class Rule(NamedTuple):
    kind: Kind
    text: str = ""
    """The key, the warning or the remedy."""
    harmless: str = ""
    """A pattern of the values with which it needs no warning or refusal."""


def _key(name: str) -> Rule:
    return Rule(Kind.KEY, name)


def _warned(text: str, unless: str = "") -> Rule:
    return Rule(Kind.WARNED, text, unless)


def _refused(text: str, unless: str = "") -> Rule:
    return Rule(Kind.REFUSED, text, unless)


_IDLE: Final = """
    active-defrag-cycle-max active-defrag-cycle-min active-defrag-cycle-us active-defrag-ignore-bytes
    active-defrag-max-scan-fields active-defrag-threshold-lower active-defrag-threshold-upper
    active-expire-effort activedefrag activerehashing always-show-logo aof-disable-auto-gc aof-rewrite-cpulist
    aof-rewrite-incremental-fsync aof-timestamp-enabled aof-use-rdb-preamble aof_rewrite_cpulist appendfsync
    array-slice-size array-sparse-kmax array-sparse-kmin auto-aof-rewrite-min-size auto-aof-rewrite-percentage
    availability-zone bgsave-cpulist bgsave_cpulist bind-source-addr bio-cpulist bio_cpulist
    cluster-allow-pubsubshard-when-down cluster-allow-reads-when-down cluster-allow-replica-migration
    cluster-announce-bus-port cluster-announce-human-nodename cluster-blacklist-ttl
    cluster-compatibility-sample-ratio cluster-config-file cluster-config-save-behavior cluster-databases
    cluster-link-sendbuf-limit cluster-manual-failover-timeout cluster-message-gossip-perc
    cluster-migration-barrier cluster-node-timeout cluster-ping-interval cluster-port
    cluster-preferred-endpoint-type cluster-replica-no-failover cluster-replica-validity-factor
    cluster-require-full-coverage cluster-slot-migration-handoff-max-lag-bytes
    cluster-slot-migration-log-max-len cluster-slot-migration-max-archived-tasks
    cluster-slot-migration-sync-buffer-drain-timeout cluster-slot-migration-write-pause-timeout
    cluster-slot-stats-enabled commandlog-large-reply-max-len commandlog-large-request-max-len
    commandlog-reply-larger-than commandlog-request-larger-than crash-log-enabled crash-memcheck-enabled
    debug-context disable-thp dual-channel-replication-enabled dynamic-hz enable-debug-assert
    events-per-io-thread extended-redis-compatibility hash-seed hide-user-data-from-log hz ignore-warnings
    io-threads io-threads-always-active io-threads-do-reads jemalloc-bg-thread key-load-delay
    key-memory-histograms lazyexpire-nested-arbitrary-keys lazyfree-lazy-eviction lazyfree-lazy-expire
    lazyfree-lazy-server-del lazyfree-lazy-user-del lazyfree-lazy-user-flush lfu-decay-time lfu-log-factor
    list-max-ziplist-entries list-max-ziplist-value loading-process-events-interval-bytes log-format
    log-timestamp-format loglevel lookahead lua-replicate-commands masterauth masteruser
    max-new-connections-per-cycle max-new-tls-connections-per-cycle maxmemory-eviction-tenacity
    maxmemory-samples min-io-threads-avoid-copy-reply min-replicas-max-lag min-string-size-avoid-copy-reply
    min-string-size-avoid-copy-reply-threaded mptcp no-appendfsync-on-rewrite oom-score-adj
    oom-score-adj-values prefetch-batch-max-size primaryauth primaryuser proc-title-template
    propagation-error-behavior rdb-del-sync-files rdb-key-save-delay rdb-save-incremental-fsync
    rdb-version-check rdbchecksum rdbcompression rdma-bind rdma-completion-vector rdma-rx-size
    repl-backlog-size repl-backlog-ttl repl-disable-tcp-nodelay repl-diskless-load repl-diskless-sync
    repl-diskless-sync-delay repl-diskless-sync-max-replicas repl-mptcp repl-ping-replica-period
    repl-rdb-channel repl-timeout replica-announce-ip replica-announce-port replica-announced
    replica-full-sync-buffer-limit replica-ignore-disk-write-errors replica-ignore-maxmemory
    replica-lazy-flush replica-priority replica-read-only replica-serve-stale-data sanitize-dump-payload
    server-cpulist server_cpulist set-proc-title shutdown-timeout slot-migration-max-failover-repl-bytes
    slowlog-entry-max-argc slowlog-entry-max-string-len stop-writes-on-bgsave-error stream-idmp-duration
    stream-idmp-maxsize supervised syslog-facility syslog-ident tcp-backlog tcp-keepalive tcp-keepalive-probes
    tls-auto-reload-interval tls-client-cert-file tls-client-key-file tls-client-key-file-pass
    tls-dh-params-file tls-prefer-server-ciphers tls-session-cache-size tls-session-cache-timeout
    tls-session-caching use-exit-on-panic vset-force-single-threaded-execution watchdog-period
"""

_SETTINGS: Final = """
    acllog-max-len busy-reply-threshold hash-max-listpack-entries hash-max-listpack-value hll-sparse-max-bytes
    latency-monitor-threshold latency-tracking latency-tracking-info-percentiles list-compress-depth
    list-max-listpack-size notify-keyspace-events set-max-intset-entries set-max-listpack-entries
    set-max-listpack-value slowlog-log-slower-than slowlog-max-len stream-node-max-bytes
    stream-node-max-entries timeout tracking-table-max-keys zset-max-listpack-entries zset-max-listpack-value
"""

_SPECIAL: Final = """
    aclfile bind client-output-buffer-limit client-query-buffer-limit cluster-enabled databases dir include
    loadmodule maxclients maxmemory maxmemory-policy min-replicas-to-write port protected-mode
    proto-max-bulk-len rename-command tls-auth-clients tls-cluster tls-port tls-replication
    unixsocketperm user
"""

_RULES: Final = {
    _IDLE: Rule(Kind.IDLE),
    _SETTINGS: Rule(Kind.SETTING),
    _SPECIAL: Rule(Kind.SPECIAL),
    "aof-load-truncated": _key("storage.aof_load_truncated"),
    "appenddirname": _key("storage.appenddirname"),
    "appendfilename": _key("storage.appendfilename"),
    "appendonly": _key("storage.appendonly"),
    "dbfilename": _key("storage.dbfilename"),
    "requirepass": _key("client.requirepass"),
    "tls-ca-cert-file": _key("tls.ca_file"),
    "tls-cert-file": _key("tls.certificate_file"),
    "tls-key-file": _key("tls.key_file"),
    "unixsocket": _key("client.unixsocket"),
    "aof-load-broken aof-load-broken-max-size aof-load-corrupt-tail-max-size": _warned(
        "a damaged AOF is refused. Repair it with redis-check-aof", unless="no|0"
    ),
    "cluster-announce-client-ipv4 cluster-announce-client-ipv6 cluster-announce-client-port "
    "cluster-announce-client-tls-port cluster-announce-hostname cluster-announce-ip cluster-announce-port "
    "cluster-announce-tls-port": _warned("--client-announce sets the address for clients", unless="|0"),
    "daemonize pidfile": _warned("a node stays in the foreground, and writes no pid file", unless="|no"),
    "enable-debug-command enable-module-command enable-protected-configs": _warned(
        "a node has no MODULE LOAD, nearly nothing of DEBUG, and no CONFIG SET for paths", unless="no"
    ),
    "locale-collate": _warned("SORT and scripts compare bytes", unless=r"|c|posix|c\.utf-?8"),
    "logfile syslog-enabled": _warned("a node logs to stderr", unless="|no"),
    "maxmemory-clients": _warned("--client-output-buffer-bytes-max limits all clients together", unless="0"),
    "save shutdown-on-sigint shutdown-on-sigterm": Rule(Kind.SPECIAL),
    "tls-ciphers tls-ciphersuites": _warned("a node has the default ciphers of Python's ssl module"),
    "acl-pubsub-default": _refused(
        "new users get no channels. Remove it, and add &* to the users that need them", unless="resetchannels"
    ),
    "gopher-enabled rdma-port": _refused("a node does not speak this protocol. Remove it", unless="no|0"),
    "import-mode": _refused("keys always expire. Remove it, and use `respraft import`", unless="no"),
    "lua-enable-deprecated-api lua-enable-insecure-api": _refused(
        "the Lua sandbox cannot be opened. Remove it, and test your scripts", unless="no"
    ),
    "replicaof": _refused(
        "a node cannot follow a Redis. Remove it. `respraft import` copies the data of a Redis, and --join "
        "adds a node to a cluster",
        unless="|no one",
    ),
    "search-default-dialect": _refused("the default is 1. Remove it, and add DIALECT to queries", unless="1"),
    "sentinel": _refused(
        "a node watches no Redis. Start it with the file of the server: each node answers SENTINEL itself"
    ),
    "socket-mark-id": _refused("sockets get no mark. Remove it, and filter by port", unless="0"),
    "tls-auth-clients-user": _refused("a certificate logs nobody in. Remove it, and use AUTH", unless="off"),
    "tls-ca-cert-dir": _refused("put the certificates into one file, and name it in tls-ca-cert-file"),
    "tls-key-file-pass": _refused("remove it, and decrypt the key with `openssl pkey`"),
    "tls-protocols": _refused(
        "a node accepts TLS 1.2 and 1.3. Remove it if clients may use both", unless=r"|.*tlsv1\.2.*"
    ),
    "unixsocketgroup": _refused(
        "remove it, and give the directory of the socket this group and the setgid bit"
    ),
}

TABLE: Final = {name: rule for names, rule in _RULES.items() for name in names.split()}

REPEATED: Final = ("client-output-buffer-limit", "loadmodule", "rename-command", "save", "user")
"""Each line of these counts. Of the others, the last one wins."""

SEVERAL_VALUES: Final = (
    *REPEATED,
    *("bind", "cluster-slot-stats-enabled", "latency-tracking-info-percentiles", "oom-score-adj-values"),
    *("rdma-bind", "replicaof", "sentinel", "shutdown-on-sigint", "shutdown-on-sigterm"),
)

_ALIASES: Final = {
    "commandlog-execution-slower-than": "slowlog-log-slower-than",
    "commandlog-slow-execution-max-len": "slowlog-max-len",
    "lua-time-limit": "busy-reply-threshold",
}

_OF_MODULE: Final = re.compile(r"((search|bf|cf|ts)-|(search|json|rejson|bf|lua)\.)[a-z0-9_.-]{1,60}")
"""The settings of modules. `loadmodule` decides about the module itself."""


def usual_name(name: str) -> str:
    """Return the name under which the table has a directive."""
    newer = name.replace("slave", "replica").replace("ziplist", "listpack")
    return newer if newer in TABLE else _ALIASES.get(name, name)


def rule_of(name: str) -> Rule | None:
    """Return the rule for a name in lower case. None: Redis has no such directive."""
    return TABLE.get(usual_name(name)) or (Rule(Kind.IDLE) if _OF_MODULE.fullmatch(name) else None)
