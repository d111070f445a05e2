"""The graphs of the dashboard. `dashboard.py` adds the filters of the variables to each metric."""

from dataclasses import dataclass, replace
from typing import Final

from tools.dashboard_tiles import CLUSTER, NODE


@dataclass(frozen=True)
class Lines:
    """One query of a graph."""

    expression: str
    legend: str
    keep: str = "topk"
    """Picks the worst lines if there are too many. Empty: their number does not grow with the cluster."""
    unit: str = ""
    """If it is not that of the graph. These lines get the right axis."""


class Graph:
    """A panel with a time axis. It shows `empty` if it has no line."""

    def __init__(
        self, title: str, unit: str, description: str, *lines: Lines, empty: str = "No data"
    ) -> None:
        self.title, self.unit, self.description, self.lines, self.empty = (
            title,
            unit,
            description,
            lines,
            empty,
        )


def _rate(counter: str) -> str:
    return f"rate({counter}[$__rate_interval])"


def _legend(labels: str) -> str:
    return " ".join(f"{{{{{label}}}}}" for label in labels.split(", ") if label)


def _nodes(expression: str, name: str = "", keep: str = "topk", unit: str = "") -> Lines:
    """Return a line for each node."""
    return Lines(expression, f"{_legend('namespace, instance')} {name}".strip(), keep, unit)


def _clusters(aggregation: str, expression: str, name: str = "") -> Lines:
    """Return a line for each Raft cluster."""
    return Lines(f"{aggregation} by ({CLUSTER}) ({expression})", f"{_legend(CLUSTER)} {name}".strip())


def _all(aggregation: str, expression: str, labels: str = "", name: str = "") -> Lines:
    """Return lines over all chosen nodes."""
    return Lines(f"{aggregation} by ({labels}) ({expression})", f"{_legend(labels)} {name}".strip(), keep="")


def _busy(lines: Lines) -> Lines:
    """Hide the lines that are 0 or NaN."""
    return replace(lines, expression=f"{lines.expression} > 0", keep="topk")


def _quantile(share: float, histogram: str, labels: str = NODE) -> str:
    kept = f"le, {labels}".strip(", ")
    return f"histogram_quantile({share}, sum by ({kept}) ({_rate(f'{histogram}_bucket')}))"


def _times(histogram: str) -> tuple[Lines, Lines]:
    return _nodes(_quantile(0.5, histogram), "p50"), _nodes(_quantile(0.99, histogram), "p99")


def _of_nodes(expression: str) -> str:
    """Leave out proxies and other programs, which have the metrics of a process too."""
    return f"{expression} and on ({NODE}) respraft_build_info"


def _members(metric: str, name: str) -> Lines:
    return _clusters("max", f"{metric} unless respraft_is_removed == 1", name)


_NONE: Final = "None reported"
_NO_SHARDS: Final = "Only for a sharded cluster"

TRAFFIC: Final = (
    Graph(
        "Commands a second",
        "ops",
        "Of all chosen nodes. Writes go through the log, reads need a read barrier, and local commands "
        "need neither.",
        _all("sum", _rate("respraft_commands_total"), "kind"),
    ),
    Graph(
        "Latency",
        "s",
        "Of all chosen nodes. Write: from the arrival of the first command of a batch to its reply. Read: "
        "the read barrier (ReadIndex).",
        *(
            Lines(_quantile(share, histogram, ""), f"{name} p{share * 100:.0f}", keep="")
            for name, histogram in {
                "write": "respraft_command_seconds",
                "read": "respraft_read_barrier_seconds",
            }.items()
            for share in (0.5, 0.99)
        ),
    ),
    Graph(
        "Errors a second",
        "ops",
        "Refused batches of writes were not executed, and clients may try again. For lost ones, the "
        "clients were told that the outcome is unknown. An internal error is a bug in respraft.",
        _all("sum", _rate('respraft_proposals_total{outcome!="committed"}'), "outcome", "batches"),
        _all("sum", _rate("respraft_rejected_connections_total"), name="rejected connections"),
        _all("sum", _rate("respraft_internal_errors_total"), name="internal errors"),
        _all("sum", _rate("respraft_watch_fallbacks_total"), name="EXEC nil at a limit of WATCH"),
    ),
)

COLLAPSED: Final = {
    "Cluster": (
        Graph(
            "Readiness",
            "short",
            "1 while a node serves clients, as /servez says. The line of a node that is down ends.",
            _nodes("respraft_is_ready", keep="bottomk"),
        ),
        Graph("Leadership", "short", "A node has a line while it leads.", _nodes("respraft_is_leader == 1")),
        Graph(
            "Leader changes, last hour",
            "short",
            "All changes, and those that were leadership transfers.",
            _clusters("max", "increase(respraft_leader_changes_total[1h])", "changes"),
            _clusters("sum", 'increase(respraft_handovers_total{outcome="done"}[1h])', "handed over"),
        ),
        Graph(
            "Term",
            "short",
            "Each election raises the term. If it grows often, leaders change too often.",
            _nodes("respraft_term"),
        ),
        Graph(
            "Members",
            "short",
            "Voters are the members that are no learners. 'changing' is 1 during a membership change.",
            _members("respraft_members", "members"),
            _members("respraft_voters", "voters"),
            _busy(_members("respraft_membership_changing", "changing")),
        ),
        Graph(
            "Versions",
            "short",
            "Number of nodes with each version of respraft.",
            _all("count", "respraft_build_info", "version"),
        ),
        Graph(
            "Free disk",
            "bytes",
            "Free space for the data directory. Below storage.free_bytes_min on a voter, the cluster "
            "refuses commands that add data.",
            _nodes("respraft_disk_free_bytes", keep="bottomk"),
        ),
        Graph(
            "Blocked writes",
            "short",
            "1 while a node refuses or holds back writes: for a full disk, or for CLIENT PAUSE.",
            _busy(_nodes("respraft_writes_blocked", "{{cause}}")),
            empty=_NONE,
        ),
        Graph(
            "Lag of learners",
            "s",
            "A learner has all writes that were acknowledged longer ago than this.",
            Lines(
                f"min by ({CLUSTER}, learner) (respraft_learner_lag_seconds)",
                _legend(CLUSTER) + " learner {{learner}}",
            ),
            empty=_NONE,
        ),
    ),
    "Commands": (
        Graph(
            "Commands a second by node",
            "ops",
            "Commands of the clients of each node.",
            _nodes(f"sum by ({NODE}) ({_rate('respraft_commands_total')})"),
        ),
        Graph(
            "Write latency",
            "s",
            "Time from the arrival of a write to its reply. Measured for the first command of each batch, "
            "which waits longest.",
            *_times("respraft_command_seconds"),
        ),
        Graph(
            "Read barrier",
            "s",
            "Time of a read barrier (ReadIndex), which makes reads linearizable.",
            *_times("respraft_read_barrier_seconds"),
        ),
        Graph(
            "Read barriers a second",
            "ops",
            "All waiting reads share one barrier. Compare this with the reads a second.",
            _nodes(_rate("respraft_read_rounds_total"), "barriers"),
            _busy(_nodes(_rate("respraft_stale_reads_total"), "stale reads")),
        ),
        Graph(
            "Writes per batch",
            "short",
            "Number of writes that share one fsync. It grows with the load.",
            _nodes(f"{_rate('respraft_batch_commands_sum')} / {_rate('respraft_batch_commands_count')}"),
        ),
        Graph(
            "Proposals that did not commit",
            "ops",
            "Refused: not executed, clients may try again. Lost: the clients were told that the outcome is "
            "unknown.",
            _busy(_nodes(_rate('respraft_proposals_total{outcome!="committed"}'), "{{outcome}}")),
            empty=_NONE,
        ),
        Graph(
            "Waiting for commit",
            "short",
            "Number and size of the batches that wait for their commit. Above client.in_flight_bytes_max, "
            "the node reads no more requests.",
            _nodes("respraft_pending_batches", "batches"),
            _nodes("respraft_in_flight_bytes", "bytes", unit="bytes"),
        ),
        Graph(
            "Forwarded and skipped",
            "ops",
            "Batches that were sent to the leader, and repeated batches that were skipped, so that no "
            "write is executed twice.",
            _nodes(_rate("respraft_forwarded_batches_total"), "forwarded"),
            _busy(_nodes(_rate("respraft_duplicates_skipped_total"), "skipped")),
        ),
        Graph(
            "Commands a second by command group",
            "ops",
            "The sum over the chosen nodes. Each node executes all writes, and the reads of its own clients.",
            _busy(_all("sum", _rate("respraft_execution_seconds_count"), "family")),
            empty=_NONE,
        ),
        Graph(
            "Time of a command by command group",
            "s",
            "The p99 of the time for which a command keeps its node busy. SLOWLOG GET shows slow commands.",
            _busy(Lines(_quantile(0.99, "respraft_execution_seconds", "family"), "{{family}}")),
            empty=_NONE,
        ),
        Graph(
            "Load by command group",
            "percentunit",
            "Share of the time in which the busiest node executes commands of this group. A node can serve "
            "no more when all its shares together come close to 100 %.",
            _busy(_all("max", _rate("respraft_execution_seconds_sum"), "family")),
            empty=_NONE,
        ),
        Graph(
            "Long commands running",
            "short",
            "Commands in a worker process. During a long write, all other writes wait.",
            _busy(_nodes("respraft_long_commands_running", "{{kind}}")),
            empty=_NONE,
        ),
        Graph(
            "Age of long commands",
            "s",
            "How long they have been running. long-command-timeout stops them.",
            _busy(_all("max", "respraft_long_command_age_seconds", "kind, command")),
            empty=_NONE,
        ),
        Graph(
            "Long commands, last hour",
            "short",
            "By outcome. Only a completed command has an effect.",
            _busy(_all("max", "increase(respraft_long_commands_total[1h])", "kind, outcome")),
            empty=_NONE,
        ),
    ),
    "Raft and disk": (
        Graph(
            "Commit and apply rate",
            "ops",
            "Log entries a second. Each entry contains one batch.",
            _nodes(_rate("respraft_commit_index"), "commit"),
            _nodes(_rate("respraft_applied_index"), "apply"),
        ),
        Graph(
            "Behind",
            "short",
            "Entries that are committed but not applied, and entries that are in the log but not committed.",
            _nodes("respraft_commit_index - respraft_applied_index", "to apply"),
            _nodes("respraft_last_index - respraft_commit_index", "to commit"),
        ),
        Graph(
            "Log fsync",
            "s",
            "Time for writing a batch to the log and syncing it to disk. No write can be faster.",
            *_times("respraft_log_fsync_seconds"),
        ),
        Graph(
            "Apply",
            "s",
            "Time for applying committed entries in one turn of the event loop.",
            *_times("respraft_apply_seconds"),
        ),
        Graph(
            "Log writes",
            "Bps",
            "Size of the log entries that are written in a second.",
            _nodes(_rate("respraft_log_written_bytes_total")),
        ),
        Graph(
            "Disk use",
            "bytes",
            "On the node that has most: the files of the log and of the data, dead data in them, and "
            "replaced files that background work pins.",
            _all("max", "respraft_disk_bytes", "part"),
            _all("max", "respraft_disk_dead_bytes", name="dead"),
            _all("max", "respraft_disk_pinned_bytes", name="pinned"),
        ),
        Graph(
            "Log clock skew",
            "s",
            "Largest difference between the clock of a voter and the median of all, as the leader knows "
            "it. Synchronise the clocks if it is high.",
            _nodes("abs(respraft_log_clock_skew_seconds)"),
        ),
        Graph("Keys", "short", "Number of keys in all databases.", _nodes("respraft_state_keys")),
        Graph(
            "Large collections",
            "short",
            "Elements of the largest collection above client.large_collection_elements, and the number of "
            "such collections. The log names them.",
            _nodes("respraft_largest_collection_elements", "elements"),
            _nodes("respraft_large_collections", "collections", unit="none"),
        ),
        Graph(
            "Log entries",
            "short",
            "Falls with each log compaction. If it only grows, a member is away or behind, or the state is "
            "not flushed.",
            _nodes("respraft_log_entries"),
            _nodes("respraft_applied_index - respraft_state_durable_index", "not flushed"),
        ),
        Graph(
            "Flushes",
            "s",
            "Flushes of the state to disk. After each flush, the log is compacted.",
            _nodes(_quantile(0.99, "respraft_state_flush_seconds"), "p99"),
            _nodes(_rate("respraft_state_flush_seconds_count"), "a second", unit="ops"),
        ),
        Graph(
            "Snapshots, last hour",
            "short",
            "Snapshots for nodes that were too far behind, and replies that were lost because of them.",
            _busy(_nodes("increase(respraft_snapshots_total[1h])", "{{outcome}}")),
            _busy(_nodes("increase(respraft_snapshot_replies_lost_total[1h])", "replies lost")),
            _busy(_nodes("respraft_snapshots_under_way", "under way")),
            empty=_NONE,
        ),
        Graph(
            "Snapshot traffic",
            "Bps",
            "peer.snapshot_bytes_per_second limits it.",
            _busy(_nodes(_rate("respraft_snapshot_sent_bytes_total"), "sent")),
            _busy(_nodes(_rate("respraft_snapshot_received_bytes_total"), "received")),
            empty=_NONE,
        ),
    ),
    "Peers": (
        Graph(
            "Links that are down",
            "short",
            "1 while a node is not connected to a peer.",
            _busy(_nodes("1 - respraft_peer_connected", "to {{peer}}")),
            empty=_NONE,
        ),
        Graph(
            "Round trip",
            "s",
            "Time from a heartbeat to its answer, as the leader measures it.",
            _nodes("respraft_peer_round_trip_seconds", "to {{peer}}"),
        ),
        Graph(
            "Traffic",
            "Bps",
            "Bytes that each node exchanges with all its peers.",
            _nodes(f"sum by ({NODE}) ({_rate('respraft_peer_sent_bytes_total')})", "sent"),
            _nodes(f"sum by ({NODE}) ({_rate('respraft_peer_received_bytes_total')})", "received"),
        ),
        Graph(
            "Dropped messages",
            "ops",
            "The peer was not connected, or its queue was full. Raft repeats the messages.",
            _busy(_nodes(_rate("respraft_peer_dropped_total"), "to {{peer}}")),
            empty=_NONE,
        ),
    ),
    "Clients": (
        Graph(
            "Connections",
            "short",
            "Open connections, and connections that were refused because there were client.max_clients "
            "already.",
            _nodes("respraft_connected_clients"),
            _busy(_nodes(_rate("respraft_rejected_connections_total"), "rejected", unit="ops")),
        ),
        Graph(
            "Client traffic",
            "Bps",
            "Bytes that each node exchanges with its clients.",
            _nodes(_rate("respraft_client_sent_bytes_total"), "sent"),
            _nodes(_rate("respraft_client_received_bytes_total"), "received"),
        ),
    ),
    "Process": (
        Graph(
            "CPU",
            "percentunit",
            "100 % is one core. The event loop uses up to one, and the disk thread a little.",
            _nodes(_of_nodes(_rate("process_cpu_seconds_total"))),
        ),
        Graph("Memory", "bytes", "Resident memory.", _nodes(_of_nodes("process_resident_memory_bytes"))),
        Graph(
            "Event loop",
            "s",
            "Delay of timers, and time for one turn. The longest delay is rounded up to a bound of the "
            "histogram.",
            _nodes(_quantile(0.99, "respraft_loop_lag_seconds"), "lag p99"),
            _nodes(_quantile(0.99, "respraft_turn_seconds"), "turn p99"),
            _nodes(_quantile(1, "respraft_loop_lag_seconds"), "longest delay"),
        ),
        Graph(
            "Garbage collector",
            "percentunit",
            "Share of the time that its pauses take.",
            _nodes(_rate("respraft_gc_pause_seconds_sum")),
        ),
        Graph(
            "File descriptors",
            "percentunit",
            "Share of the limit that is in use.",
            _nodes(_of_nodes("process_open_fds / process_max_fds")),
        ),
        Graph(
            "Dropped log lines",
            "ops",
            "Lines that a node has dropped, because its stderr was blocked or could not be written. The "
            "audit trail is among them.",
            _busy(_nodes(_rate("respraft_stderr_dropped_lines_total"))),
            empty=_NONE,
        ),
    ),
    "Backups": (
        Graph(
            "Age of the newest restorable point",
            "s",
            "The writes of this time would be lost with all disks.",
            _clusters("min", "respraft_backup_age_seconds"),
        ),
        Graph(
            "Backups and gaps, last hour",
            "short",
            "Scheduled backups by their outcome, and gaps in the archive of the log.",
            _clusters("sum", 'increase(respraft_backups_total{outcome="completed"}[1h])', "completed"),
            _clusters("sum", 'increase(respraft_backups_total{outcome="failed"}[1h])', "failed"),
            _clusters("sum", "increase(respraft_archive_gaps_total[1h])", "gaps"),
        ),
    ),
    "Sharding (only for a sharded cluster)": (
        Graph(
            "Slots",
            "short",
            "Hash slots of each group, and those that it has yet to give away.",
            _clusters("max", "respraft_shard_slots and respraft_shard_own == 1"),
            _busy(_clusters("max", "respraft_shard_planned_slots", "to leave")),
            empty=_NO_SHARDS,
        ),
        Graph(
            "Moves a second",
            "ops",
            "Moves of slots that have ended. A source repeats a cancelled one.",
            _busy(_nodes(_rate("respraft_shard_moves_total"), "{{outcome}}")),
            empty=_NONE,
        ),
        Graph(
            "Age of the open move",
            "s",
            "Writes to its slots wait until the target has unpacked them.",
            Lines(
                "max by (namespace, job, source, target, phase) (respraft_shard_move_age_seconds)",
                "{{namespace}} {{job}} {{source}} to {{target}}: {{phase}}",
            ),
            empty=_NONE,
        ),
        Graph(
            "Redirected and waiting commands",
            "ops",
            "MOVED should end soon after a move. If not, a client does not keep the map.",
            _busy(_nodes(_rate("respraft_shard_commands_total"), "{{outcome}}")),
            empty=_NONE,
        ),
    ),
}
"""The rows, by their titles."""
