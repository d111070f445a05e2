"""INFO: facts about this node, in Redis's sections and under Redis's names.

Clients and their tools parse INFO, so each name has the same meaning as in Redis. Fields without a meaning
here are left out, except for a few zeros that tools need.
"""

import json
import os
import platform
import resource
import struct
import sys
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

import msgspec

from respraft import version
from respraft.config import TICK_MS, parse_address
from respraft.config.memory import resident_bytes
from respraft.engine.acl.rules import CHANNEL, COMMAND, KEY
from respraft.engine.catalog.definition import LOADING, STALE, command
from respraft.engine.long.commands import OUTCOMES, READ, WRITE
from respraft.logs import printable
from respraft.resp.quoting import info_value, info_word
from respraft.resp.replies import Reply, Verbatim
from respraft.server.clients.auth import AUTH
from respraft.server.commands import debug, replication, sentinel
from respraft.server.commands.settings import percentiles, tcp_address
from respraft.server.commands.views import ClientView, ServerView
from respraft.status.memory import peak_bytes
from respraft.status.node_status import MemberStatus, NodeState

Fields = Mapping[str, str | int | list[str]]
"""A list has a line for each value."""

_ALL: Final = (b"all", b"default", b"everything")
_DAY_SECONDS: Final = 24 * 60 * 60
_UNITS: Final = "BKMGT"
_DETAILS: Final = ("Commandstats", "Latencystats")
"""Sections that INFO without arguments leaves out, as in Redis."""
_UNIT: Final = 1024


@command("INFO", arity=-1, flags=LOADING | STALE, differs=True)
def info(server: ServerView, client: ClientView, args: list[bytes]) -> Reply:
    """Describe this node. Its role is that of ROLE. The section `raft` has its Raft state."""
    wanted = {arg.lower() for arg in args[1:]}
    everything = not wanted or not wanted.isdisjoint(_ALL)
    details = not wanted.isdisjoint((b"all", b"everything"))
    sections = [*_SECTIONS, ("Reports", _reports)] if b"reports" in wanted else _SECTIONS
    if client.at_sentinel:
        sections = _SECTIONS_OF_SENTINEL
    else:
        with_role = partial(_role_and_replication, client)
        sections = [(title, with_role if fields is _replication else fields) for title, fields in sections]
    return Verbatim(
        "txt",
        "\r\n".join(
            _section(title, fields(server))
            for title, fields in sections
            if (details if title in _DETAILS else everything) or title.lower().encode("ascii") in wanted
        ).encode(),
    )


def _section(title: str, fields: Fields) -> str:
    lines = [
        printable(f"{name}:{each}")
        for name, value in fields.items()
        for each in (value if isinstance(value, list) else [value])
    ]
    return "\r\n".join([f"# {title}", *lines, ""])


def _modules(server: ServerView) -> Fields:
    rest = "api=1,filters=0,usedby=[],using=[],options=[]"
    return {"module": [f"name={name},ver={number},{rest}" for name, number in debug.modules(server)]}


def _server(server: ServerView) -> Fields:
    uptime_s = int(server.stats.uptime_s())
    return {
        "redis_version": server.compat.redis_version,
        "redis_git_sha1": "00000000",
        "redis_git_dirty": 0,
        "redis_mode": "standalone" if server.slots is None else "cluster",
        "respraft_version": version.VERSION,
        "respraft_build": version.kind(),
        "respraft_standalone": int(server.config.client.standalone),
        "python_version": platform.python_version(),
        "python_build": version.python(),
        "os": f"{platform.system()} {platform.release()} {platform.machine()}",
        "arch_bits": 8 * struct.calcsize("P"),
        "monotonic_clock": "POSIX clock_gettime",
        "multiplexing_api": "epoll",
        "process_id": os.getpid(),
        "run_id": server.stats.run_id,
        "tcp_port": tcp_address(server.config)[1],
        "server_time_usec": server.stats.wall_ms() * 1000,
        "uptime_in_seconds": uptime_s,
        "uptime_in_days": uptime_s // _DAY_SECONDS,
        "hz": 1000 // TICK_MS,
        "configured_hz": 1000 // TICK_MS,
        "executable": sys.executable,
        "config_file": str(server.config.file or ""),
        "io_threads_active": 0,
    }


def _sentinel_server(server: ServerView) -> Fields:
    port = parse_address(server.config.client.sentinel_listen)[1]
    return {**_server(server), "redis_mode": "sentinel", "tcp_port": port}


def _clients(server: ServerView) -> Fields:
    clients = list(server.clients)
    blocking_keys, keys_of_groups = server.blocked.queues.count_keys()
    return {
        "connected_clients": len(clients),
        "cluster_connections": 0,
        "maxclients": server.config.client.max_clients,
        "client_recent_max_input_buffer": max((client.query_bytes for client in clients), default=0),
        "client_recent_max_output_buffer": max((client.output_bytes for client in clients), default=0),
        "blocked_clients": len(server.blocked) + len(server.remote.replica_waits) + len(server.pause),
        "total_blocking_keys": blocking_keys,
        "total_blocking_keys_on_nokey": keys_of_groups,
        "tracking_clients": len(server.tracking),
        "pubsub_clients": sum(map(server.subscriptions.has, clients)),
        "watching_clients": sum(bool(client.watch.revisions) for client in clients),
        "total_watched_keys": len({name for client in clients for name in client.watch.revisions}),
        "clients_in_timeout_table": server.blocked.count_timeouts(),
        **server.proxies.info_fields(),
    }


def _memory(server: ServerView) -> Fields:
    scripts = server.machine.script_usage()
    resident = resident_bytes()
    peak = peak_bytes()
    total = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return {
        "used_memory": resident,
        "used_memory_human": human(resident),
        "used_memory_rss": resident,
        "used_memory_rss_human": human(resident),
        "used_memory_peak": peak,
        "used_memory_peak_human": human(peak),
        "used_memory_peak_perc": f"{100 * resident / peak if peak else 100:.2f}%",
        # The data is on disk.
        "used_memory_overhead": resident,
        "used_memory_startup": server.stats.startup_bytes,
        "used_memory_dataset": 0,
        "used_memory_dataset_perc": "0.00%",
        "total_system_memory": total,
        "total_system_memory_human": human(total),
        # Scripts and functions share one Lua state.
        "used_memory_lua": scripts.compiled_bytes,
        "used_memory_lua_human": human(scripts.compiled_bytes),
        "used_memory_vm_eval": scripts.compiled_bytes,
        "used_memory_vm_total": scripts.memory_bytes,
        "used_memory_vm_total_human": human(scripts.memory_bytes),
        "used_memory_scripts_human": "0B",
        "number_of_cached_scripts": scripts.scripts,
        "number_of_functions": scripts.functions,
        "number_of_libraries": scripts.libraries,
        "memory_bytes": server.config.node.memory_bytes,
        "memory_bytes_human": human(server.config.node.memory_bytes),
        "maxmemory": 0,
        "maxmemory_human": "0B",
        "maxmemory_policy": "noeviction",
        # The node has no figures of an allocator, and so knows of no fragmentation.
        **dict.fromkeys(("allocator_allocated", "allocator_active", "allocator_resident"), resident),
        **dict.fromkeys(("allocator_frag_ratio", "allocator_rss_ratio", "rss_overhead_ratio"), "1.00"),
        "mem_fragmentation_ratio": "1.00",
        "mem_allocator": "libc",
        "mem_clients_normal": client_bytes(server),
        **dict.fromkeys(_NO_MEMORY, 0),
    }


_NO_MEMORY: Final = (
    "used_memory_vm_functions",
    "used_memory_scripts",
    "used_memory_scripts_eval",
    "used_memory_functions",
    "allocator_muzzy",
    "allocator_frag_bytes",
    "allocator_rss_bytes",
    "rss_overhead_bytes",
    "mem_overhead_db_hashtable_rehashing",
    "mem_fragmentation_bytes",
    "mem_not_counted_for_evict",
    "mem_replication_backlog",
    "mem_total_replication_buffers",
    "mem_clients_slaves",
    "mem_cluster_links",
    "mem_aof_buffer",
    "active_defrag_running",
    "lazyfree_pending_objects",
    "lazyfreed_objects",
)
"""What takes memory only in Redis. The texts of scripts are on disk."""


def _persistence(server: ServerView) -> Fields:
    status = server.stats.raft_status()
    return {
        "loading": int(status.state is NodeState.LOADING),
        "rdb_changes_since_last_save": 0,  # Backup scripts must not wait: every write is on disk.
        "rdb_bgsave_in_progress": int(server.admin.persistence.saves_in_progress > 0),
        "rdb_last_save_time": server.admin.persistence.last_save_s,
        "rdb_last_bgsave_status": "ok",
        "rdb_last_bgsave_time_sec": -1,
        "rdb_current_bgsave_time_sec": -1,
        "rdb_saves": status.snapshots_created,
        "aof_enabled": 1,
        "aof_rewrite_in_progress": 0,
        "aof_rewrite_scheduled": 0,
        "aof_last_rewrite_time_sec": -1,
        "aof_current_rewrite_time_sec": -1,
        "aof_last_bgrewrite_status": "ok",
        "aof_last_write_status": "ok",
        "aof_current_size": status.log_file_bytes,
        "current_fork_perc": "0.00",
        **dict.fromkeys(_NO_FORKS, 0),
        **server.admin.persistence.info_fields(),
    }


_NO_FORKS: Final = (
    "async_loading",
    "current_cow_peak",
    "current_cow_size",
    "current_cow_size_age",
    "rdb_last_cow_size",
    "rdb_last_load_keys_expired",
    "rdb_last_load_keys_loaded",
    "aof_rewrites",
    "aof_rewrites_consecutive_failures",
    "aof_last_cow_size",
    "module_fork_in_progress",
    "module_fork_last_cow_size",
    "aof_base_size",
    "aof_pending_rewrite",
    "aof_buffer_length",
    "aof_pending_bio_fsync",
    "aof_delayed_fsync",
)
"""Programs that watch Redis read these fields. A node never forks, and loads no RDB file at its start."""


_NEVER_SEEN: Final = (
    "sync_full",
    "sync_partial_ok",
    "sync_partial_err",
    "latest_fork_usec",
    "total_forks",
    "migrate_cached_sockets",
    "slave_expires_tracked_keys",
    "total_eviction_exceeded_time",
    "current_eviction_exceeded_time",
    "active_defrag_hits",
    "active_defrag_misses",
    "active_defrag_key_hits",
    "active_defrag_key_misses",
    "total_active_defrag_time",
    "current_active_defrag_time",
    "unexpected_error_replies",
    "io_threaded_reads_processed",
    "io_threaded_writes_processed",
)
"""Programs that watch Redis read these fields of the section Stats."""


def _stats(server: ServerView) -> Fields:
    counters, subscriptions, denied = server.stats.counters(), server.subscriptions, server.accounts.denied
    counted, seconds = server.stats.rates.counted, server.stats.rates.seconds
    return {
        "total_connections_received": counters.connections,
        "total_commands_processed": counters.commands,
        "instantaneous_ops_per_sec": round(counted.commands / seconds),
        "total_net_input_bytes": counters.input_bytes,
        "total_net_output_bytes": counters.output_bytes,
        "total_net_repl_input_bytes": counters.peer_input_bytes,
        "total_net_repl_output_bytes": counters.peer_output_bytes,
        "instantaneous_input_kbps": _kilobytes(counted.input_bytes / seconds),
        "instantaneous_output_kbps": _kilobytes(counted.output_bytes / seconds),
        "instantaneous_input_repl_kbps": _kilobytes(counted.peer_input_bytes / seconds),
        "instantaneous_output_repl_kbps": _kilobytes(counted.peer_output_bytes / seconds),
        "rejected_connections": counters.rejected,
        "row_cache_evicted_bytes": counters.evicted_bytes,
        "expired_keys": counters.expired_keys,
        "expired_subkeys": counters.expired_fields,
        "evicted_keys": 0,
        "evicted_scripts": server.machine.script_usage().evicted,
        "evicted_clients": 0,
        "keyspace_hits": counters.hits,
        "keyspace_misses": counters.misses,
        "pubsub_channels": len(subscriptions.channels.by_name),
        "pubsub_patterns": len(subscriptions.patterns.by_name),
        "pubsubshard_channels": len(subscriptions.shard_channels.by_name),
        **server.tracking.counts(),
        "total_error_replies": server.stats.errors.total,
        "client_query_buffer_limit_disconnections": counters.query_limit_closes,
        "client_output_buffer_limit_disconnections": counters.output_limit_closes,
        "eventloop_cycles": counters.turns,
        "eventloop_duration_sum": counters.turns_us,
        "eventloop_duration_cmd_sum": int(sum(each.took_us for each in server.stats.meter.usage().values())),
        "instantaneous_eventloop_cycles_per_sec": round(counted.turns / seconds),
        "instantaneous_eventloop_duration_usec": counted.turns_us // (counted.turns or 1),
        "acl_access_denied_auth": denied[AUTH],
        "acl_access_denied_cmd": denied[COMMAND],
        "acl_access_denied_key": denied[KEY],
        "acl_access_denied_channel": denied[CHANNEL],
        **dict.fromkeys(_NEVER_SEEN, 0),
    }


def _role_and_replication(client: ClientView, server: ServerView) -> Fields:
    return {**replication.info_fields(server, client), **_replication(server)}


def _replication(server: ServerView) -> Fields:
    return {
        "master_failover_state": "no-failover",
        "master_replid": server.stats.run_id,
        "master_replid2": "0" * 40,
        "master_repl_offset": server.stats.raft_status().applied_index,
        "second_repl_offset": -1,
        "repl_backlog_active": 0,
        "repl_backlog_size": 0,
        "repl_backlog_first_byte_offset": 0,
        "repl_backlog_histlen": 0,
    }


def _cpu(server: ServerView) -> Fields:
    fields: dict[str, str | int] = {}
    for suffix, who in (
        ("", resource.RUSAGE_SELF),
        ("_children", resource.RUSAGE_CHILDREN),
        ("_main_thread", resource.RUSAGE_THREAD),
    ):
        usage = resource.getrusage(who)
        user_s, system_s = server.machine.worker_cpu_s() if who == resource.RUSAGE_CHILDREN else (0.0, 0.0)
        fields[f"used_cpu_sys{suffix}"] = f"{usage.ru_stime + system_s:.6f}"
        fields[f"used_cpu_user{suffix}"] = f"{usage.ru_utime + user_s:.6f}"
    return fields


def _cluster(server: ServerView) -> Fields:
    slots = server.slots
    if slots is None:
        return {"cluster_enabled": 0}
    return {"cluster_enabled": 1, "cluster_group": slots.group, "cluster_groups": len(slots.map.groups())}


def _keyspace(server: ServerView) -> Fields:
    return {
        f"db{number}": f"keys={size.keys},expires={size.expires},avg_ttl=0"
        for number, size in sorted(server.stats.database_sizes().items())
    }


def _command_stats(server: ServerView) -> Fields:
    return {
        f"cmdstat_{info_word(name)}": f"calls={usage.calls + usage.untimed},usec={int(usage.took_us)},"
        f"usec_per_call={usage.took_us / (usage.calls or 1):.2f},"
        f"rejected_calls={usage.rejected},failed_calls={usage.failed}"
        for name, usage in server.stats.meter.usage().items()
    }


def _latency_stats(server: ServerView) -> Fields:
    shown = percentiles(server.config) if server.config.client.latency_tracking else []
    return {
        f"latency_percentiles_usec_{info_word(name)}": ",".join(
            [f"p{percent}={usage.percentile_us(float(percent))}" for percent in shown]
        )
        for name, usage in server.stats.meter.usage().items()
        if usage.calls and shown
    }


def _error_stats(server: ServerView) -> Fields:
    counts: Counter[str] = Counter()
    for code, count in server.stats.errors.by_code().items():  # Scripts choose the codes of their errors.
        counts[info_word(code)] += count
    return {f"errorstat_{code}": f"count={count}" for code, count in counts.items()}


def _raft(server: ServerView) -> Fields:
    """Return the fields of RedisRaft, because existing dashboards use them."""
    status = server.stats.raft_status()
    voters = [member.id for member in status.members if member.voter]
    fields: dict[str, str | int] = {
        "version": version.VERSION,
        "dbid": status.cluster_id,
        "node_id": status.node_id,
        "state": status.state,
        "role": status.role,
        "is_voting": _yes_or_no(status.node_id in voters),
        "voted_for": status.voted_for,
        "leader_id": status.leader_id,
        "current_term": status.term,
        "num_nodes": len(status.members),
        "num_voting_nodes": len(voters),
        "feature_level": status.feature_level,
    }
    for member in status.members:
        fields[f"node{member.id}"] = _raft_member(member)
    fields |= {
        "log_entries": status.last_index - status.first_index + 1,
        "current_index": status.last_index,
        "commit_index": status.commit_index,
        "last_applied_index": status.applied_index,
        "file_size": status.log_file_bytes,
        "disk_free_bytes": status.disk_free_bytes,
        "disk_full": _yes_or_no(status.disk_full),
        "stall": status.stall or "no",
        "clock_ms": status.clock_ms,
        "data_differs": _yes_or_no(status.data_differs),
        "unloadable_items": status.unloadable_items,
        "imports": status.imports,
        "fsync_count": status.fsync_count,
        "fsync_max_microseconds": status.fsync_max_us,
        "fsync_avg_microseconds": status.fsync_avg_us,
        "fsync_recent_microseconds": status.fsync_recent_us,
        "snapshot_last_idx": status.snapshot_index,
        "snapshot_last_term": status.snapshot_term,
        "snapshot_size": sum(each.size_bytes for each in server.stats.snapshots()),
        "snapshots_created": status.snapshots_created,
        "snapshots_received": status.snapshots_received,
        "proxy_reqs": status.proxy_reqs,
        "proxy_outstanding_reqs": status.proxy_outstanding_reqs,
    }
    for kind in (WRITE, READ):
        ended = server.stats.meter.long_commands
        fields[f"long_{kind}s"] = ",".join([f"{each}={ended[kind, each]}" for each in OUTCOMES.values()])
    for number, long in enumerate(status.long_commands):
        fields[f"long_command{number}"] = f"kind={long.kind},name={long.name},age_ms={long.age_ms}"
    return {f"raft_{name}": value for name, value in fields.items()}


def _reports(server: ServerView) -> Fields:
    """Return what `respraft status` judges, as JSON. Only who names this section gets it."""
    return {
        # Only ASCII, because the escapes of `printable` are not those of JSON.
        f"report_{node.id}": json.dumps(msgspec.to_builtins(node), separators=(",", ":"))
        for node in server.stats.reports()
    }


def _raft_member(member: MemberStatus) -> str:
    host, port = parse_address(member.peer) if member.peer else ("", 0)
    since = -1 if member.last_conn_secs is None else member.last_conn_secs
    return (
        f"id={member.id},state={'connected' if member.connected else 'disconnected'},"
        f"voting={_yes_or_no(member.voter)},addr={info_value(host)},port={port},"
        f"last_conn_secs={since},conn_errors={member.conn_errors},conn_oks={member.conn_oks}"
    )


def client_bytes(server: ServerView) -> int:
    """Return the size of the waiting requests and unread replies of all clients."""
    return sum(client.query_bytes + client.output_bytes for client in server.clients)


def _yes_or_no(flag: bool) -> str:
    return "yes" if flag else "no"


def _kilobytes(size: float) -> str:
    return f"{size / _UNIT:.2f}"


def human(size: int) -> str:
    """Write a size as Redis does: 512B, 1.02M."""
    if size < _UNIT:
        return f"{size}B"
    scaled = float(size)
    unit = 0
    while scaled >= _UNIT and unit < len(_UNITS) - 1:
        scaled /= _UNIT
        unit += 1
    return f"{scaled:.2f}{_UNITS[unit]}"


_SECTIONS: Final[tuple[tuple[str, Callable[[ServerView], Fields]], ...]] = (
    ("Server", _server),
    ("Clients", _clients),
    ("Memory", _memory),
    ("Persistence", _persistence),
    ("Stats", _stats),
    ("Replication", _replication),
    ("CPU", _cpu),
    ("Modules", _modules),
    ("Commandstats", _command_stats),
    ("Errorstats", _error_stats),
    ("Latencystats", _latency_stats),
    ("Cluster", _cluster),
    ("Keyspace", _keyspace),
    ("Raft", _raft),
)

_SECTIONS_OF_SENTINEL: Final[tuple[tuple[str, Callable[[ServerView], Fields]], ...]] = (
    ("Server", _sentinel_server),
    ("Clients", _clients),
    ("Stats", _stats),
    ("CPU", _cpu),
    ("Sentinel", sentinel.info_fields),
)
