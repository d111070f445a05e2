"""What the settings of Redis and etcd are called here. These are hints for errors, not equivalents."""

import re
from typing import Final

from respraft.config.keys import KEYS


def _by_name(table: dict[str, str]) -> dict[str, str]:
    return {name: meaning for meaning, names in table.items() for name in names.split()}


COUNTERPARTS: Final = _by_name(
    {
        "node.id": "name node-name",
        "node.data_dir": "dir data-dir datadir wal-dir",
        "node.memory_bytes": "maxmemory memory",
        "client.listen": "port bind host address tls-port listen-client-urls",
        "client.announce": "advertise-client-urls cluster-announce-ip cluster-announce-port "
        "replica-announce-ip replica-announce-port",
        "client.unixsocket": "unixsocket socket",
        "client.unixsocketperm": "unixsocketperm",
        "client.requirepass": "requirepass password pass auth",
        "client.requirepass_file": "password-file",
        "client.acl_file": "aclfile",
        "client.trust_network": "protected-mode",
        "client.max_clients": "maxclients",
        "client.idle_timeout_s": "timeout",
        "client.bulk_bytes_max": "proto-max-bulk-len max-request-bytes",
        "client.query_buffer_bytes_max": "client-query-buffer-limit",
        "client.subscriber_bytes_max": "client-output-buffer-limit",
        "client.output_buffer_bytes_max": "maxmemory-clients",
        "client.slowlog_slower_than_us": "slowlog-log-slower-than",
        "client.slowlog_max": "slowlog-max-len",
        "client.latency_threshold_ms": "latency-monitor-threshold",
        "client.latency_tracking": "latency-tracking",
        "client.latency_percentiles": "latency-tracking-info-percentiles",
        "client.busy_reply_ms": "busy-reply-threshold lua-time-limit",
        "client.acl_log_max": "acllog-max-len",
        "client.tracking_keys_max": "tracking-table-max-keys",
        "client.notify_keyspace_events": "notify-keyspace-events",
        "peer.listen": "listen-peer-urls cluster-port peer-port",
        "peer.announce": "initial-advertise-peer-urls cluster-announce-bus-port",
        "peer.tls": "tls-cluster tls-replication peer-client-cert-auth",
        "http.listen": "listen-metrics-urls http-port metrics-port",
        "tls.certificate_file": "tls-cert-file cert-file peer-cert-file cert",
        "tls.key_file": "tls-key-file key-file peer-key-file key",
        "tls.ca_file": "tls-ca-cert-file trusted-ca-file peer-trusted-ca-file cacert",
        "tls.verify_clients": "tls-auth-clients client-cert-auth",
        "cluster.id": "initial-cluster-token cluster-name",
        "cluster.members": "initial-cluster peers nodes",
        "cluster.join": "replicaof slaveof initial-cluster-state",
        "cluster.secret": "masterauth",
        "raft.heartbeat_ms": "heartbeat-interval",
        "raft.election_timeout_ms": "election-timeout cluster-node-timeout",
        "raft.compact_entries": "snapshot-count",
        "storage.free_bytes_min": "quota-backend-bytes",
    }
)
"""The key that serves the same purpose, by a name of Redis or etcd, or one that people try."""

_REMARKS: Final = _by_name(
    {
        "every write is on disk before its reply, in node.data_dir": "appendfsync",
        "keys are never evicted, and node.memory_bytes limits only the caches": "maxmemory-policy "
        "maxmemory-samples",
        "a node runs in the foreground; let systemd or a container run it": "daemonize supervised pidfile",
        "a node logs to stderr, at one level": "logfile loglevel log-level log-outputs logger syslog-enabled",
        "there are always 16 databases": "databases",
        "all nodes have all keys; cluster.members or cluster.join makes a cluster": "cluster-enabled "
        "cluster-config-file",
        "every node is a sentinel; client.sentinel_listen adds a port for it": "sentinel",
        "there are no modules": "loadmodule",
        "create users with ACL SETUSER; they are replicated": "user rename-command",
        "run `respraft recover`": "force-new-cluster",
    }
)
"""Why a setting has no key."""

_OF_CLUSTER: Final = re.compile(
    r"(hash|zset|set)-max-.+|list-(max-.+|compress-depth)|stream-node-max-.+|hll-sparse-max-bytes"
    r"|long-command-timeout|watch-history-max-revisions"
)
"""Settings in the replicated state."""

_YAML_KEY: Final = re.compile(r"^[ \t]*([a-z][a-z0-9_-]*):(?:[ \t].*)?$", re.MULTILINE)
_ASSIGNMENT: Final = re.compile(r"^[ \t]*(?:[\w.-]+[ \t]*=|\[)", re.MULTILINE)


def remark_on(name: str) -> str:
    """Return why a setting of Redis or etcd has no key; "" for other names."""
    if _OF_CLUSTER.fullmatch(name):
        return "change it with CONFIG SET, which holds for all nodes and is permanent"
    return _REMARKS.get(name, "")


def foreign_file(text: str) -> str:
    """Return an error text for a YAML file of etcd; "" for other texts. It has no values."""
    names = _YAML_KEY.findall(text)
    is_known = any(name in COUNTERPARTS or remark_on(name) for name in names)
    if is_known and len(names) > len(_ASSIGNMENT.findall(text)):
        return (
            "is a YAML file of etcd, but respraft reads TOML. `respraft server --example-config` prints such "
            f"a file. This is what the settings are called here:\n{_translated(names)}"
        )
    return ""


def _translated(names: list[str]) -> str:
    groups: dict[str, list[str]] = {}
    for name in dict.fromkeys(names):
        groups.setdefault(COUNTERPARTS.get(name) or remark_on(name), []).append(name)
    meanings = sorted(groups, key=lambda meaning: (meaning not in KEYS, not meaning))
    return "\n".join(f"  {', '.join(groups[each])}: {each or 'no such setting'}" for each in meanings)
