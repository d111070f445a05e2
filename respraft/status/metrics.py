"""All metrics for Prometheus.

A name ends with its base unit. A label has few possible values, such as an outcome or the id of a peer. It
must not contain a key, an address or the text of an error. The help text says how to interpret the metric.

Counters of commands are raised once for each batch. Gauges are only set when somebody asks for the metrics:
add a function that sets them to `before_render`.

    from respraft.status import metrics
    metrics.before_render.append(lambda: metrics.COMMIT_INDEX.set(node.commit_index))
    metrics.PROPOSALS_COMMITTED.inc()

A test checks the names in `grafana/` and `conf/alerts.yml`.
"""

import gc
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final, cast

import prometheus_client
from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    GCCollector,
    PlatformCollector,
    ProcessCollector,
)

from respraft.status.histograms import CountedHistogram, Histogram
from respraft.version import VERSION

REGISTRY: Final = CollectorRegistry()
"""Contains only the metrics of this module. The global registry of the library could contain others."""

_gauge: Final = partial(Gauge, registry=REGISTRY)
_counter: Final = partial(Counter, registry=REGISTRY)
_histogram: Final = partial(Histogram, registry=REGISTRY)

before_render: Final[list[Callable[[], None]]] = []
"""Functions that set gauges. `render` calls them in order."""

# Bucket bounds in seconds, from the values of a fast host to values that certainly show a fault.
_LATENCY_BUCKETS: Final = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0)
_DISK_BUCKETS: Final = (0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 1.0)
_LOOP_BUCKETS: Final = (0.0001, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 2.0)
_COUNT_BUCKETS: Final = (1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096)

FINDING: Final = _gauge(
    "respraft_finding",
    "1 while this node sees a finding of `respraft status` anywhere in its cluster, and otherwise 0. The "
    "severity is 'problem' or 'note'.",
    ["name", "severity"],
)

# --- Raft -----------------------------------------------------------------------------------------------

HAS_LEADER: Final = _gauge(
    "respraft_has_leader",
    "1 if this node knows a leader. If it is 0 for longer than an election takes, there is no majority, or "
    "the node cannot reach it.",
)
IS_LEADER: Final = _gauge(
    "respraft_is_leader",
    "1 if this node is the leader. The sum over a cluster is 1. It may be 2 for a moment, while an old "
    "leader is cut off from the others.",
)
IS_READY: Final = _gauge("respraft_is_ready", "1 if this node serves clients: /servez answers 200.")
IS_LEARNER: Final = _gauge(
    "respraft_is_learner",
    "1 if this node is a member without a vote. It is catching up, or was added as a learner.",
)
LEARNER_LAG_SECONDS: Final = _gauge(
    "respraft_learner_lag_seconds",
    "The learner has all writes that were acknowledged longer ago than this. It grows while this node has no "
    "news of the learner, so the least value in a cluster counts. +Inf: it has not been seen to catch up.",
    ["learner"],
)
IS_REMOVED: Final = _gauge(
    "respraft_is_removed",
    "1 if this node knows that it was removed from its cluster. Alerts about the members leave it out.",
)
MEMBER_INFO: Final = _gauge(
    "respraft_member_info",
    "1 while this node is a member. The label names the cluster's founding and the node's id. By it, the "
    "alerts and the dashboard count a node once that is scraped under two addresses.",
    ["member"],
)
MEMBERS: Final = _gauge(
    "respraft_members", "Members of the cluster, including learners. 0: this node belongs to no cluster."
)
VOTERS: Final = _gauge(
    "respraft_voters",
    "Members with a vote. More than half of them must be up, or the cluster cannot serve clients.",
)
FEATURE_LEVEL: Final = _gauge(
    "respraft_feature_level",
    "The feature level that the cluster uses ('used'), and the highest one of this node's release "
    "('supported'). They differ while an upgrade is unfinished.",
    ["kind"],
)
MEMBERSHIP_CHANGING: Final = _gauge(
    "respraft_membership_changing",
    "1 while a change of members is in progress. If this takes minutes, a new node is down or cannot catch "
    "up.",
)
TERM: Final = _gauge(
    "respraft_term",
    "Raft term. Each election raises it. If it grows often, look for slow disks, networks or event loops.",
)
LEADER_CHANGES: Final = _counter(
    "respraft_leader_changes_total",
    "Number of times that this node noticed a new leader. If there are more than a few in an hour, look at "
    "round trip times, fsync times and event loop lag.",
)
LEADER_TRANSFERS: Final = _counter(
    "respraft_handovers_total",
    "Number of times that this leader began a leadership transfer (begun), and that another node then led "
    "(done). This happens with RAFT.TRANSFER_LEADER, and when a leader is stopped or its disk is bad. If "
    "done is lower than begun, a successor did not answer in time.",
    ["outcome"],
)
LEADER_TRANSFERS_BEGUN: Final = LEADER_TRANSFERS.labels("begun")
LEADER_TRANSFERS_DONE: Final = LEADER_TRANSFERS.labels("done")
COMMIT_INDEX: Final = _gauge(
    "respraft_commit_index",
    "Last log index that is committed, which means on the disks of a majority. It counts entries, not "
    "commands.",
)
APPLIED_INDEX: Final = _gauge(
    "respraft_applied_index",
    "Last log index that is applied to the data. If it is far below the commit index, this node replays its "
    "log, or is too slow.",
)
LAST_INDEX: Final = _gauge(
    "respraft_last_index",
    "Last index in the log of this node. Entries above the commit index wait for a majority.",
)
LOG_CLOCK_SKEW_SECONDS: Final = _gauge(
    "respraft_log_clock_skew_seconds",
    "Largest difference between the wall clock of a voter and the time of the cluster. Shown by the leader. "
    "Synchronise the clocks if it is high.",
)

# --- Commands ---------------------------------------------------------------------------------------

COMMANDS: Final = _counter(
    "respraft_commands_total",
    "Commands of this node's clients that were answered. 'write': went through the log. 'read': answered "
    "after a read barrier. 'local': about the connection or this node only.",
    ["kind"],  # read | write | local
)
COMMANDS_READ: Final = COMMANDS.labels("read")
COMMANDS_WRITE: Final = COMMANDS.labels("write")
COMMANDS_LOCAL: Final = COMMANDS.labels("local")

PROPOSALS: Final = _counter(
    "respraft_proposals_total",
    "Batches of writes from this node's clients. 'committed': executed. 'refused': not executed; clients may "
    "send them again. 'lost': the clients were told that the outcome is unknown. If 'lost' grows steadily, "
    "leaders change too often.",
    ["outcome"],  # committed | refused | lost
)
PROPOSALS_COMMITTED: Final = PROPOSALS.labels("committed")
PROPOSALS_REFUSED: Final = PROPOSALS.labels("refused")
PROPOSALS_LOST: Final = PROPOSALS.labels("lost")

WRITES_BLOCKED: Final = _gauge(
    "respraft_writes_blocked",
    "1 while this node serves no writes although it may be ready. 'disk_full': commands that add data get "
    "OOM, because the disk of a node is nearly full. 'client_pause': writes wait for CLIENT UNPAUSE.",
    ["cause"],
)
BATCH_COMMANDS: Final = _histogram(
    "respraft_batch_commands",
    "Number of writes in a batch. It grows with the load, so that one fsync serves many clients.",
    buckets=_COUNT_BUCKETS,
)
COMMAND_SECONDS: Final = _histogram(
    "respraft_command_seconds",
    "Time from the arrival of a write to its reply. Measured for the first command of each batch, which "
    "waits longest.",
    buckets=_LATENCY_BUCKETS,
)
READ_BARRIER_SECONDS: Final = _histogram(
    "respraft_read_barrier_seconds",
    "Time for a read barrier, which makes reads linearizable (ReadIndex). About one round trip.",
    buckets=_LATENCY_BUCKETS,
)
COMMANDS_READ_STALE: Final = _counter(
    "respraft_stale_reads_total",
    "Reads that were answered without a read barrier, because the connection has sent READONLY. "
    "respraft_commands_total includes them.",
)
READ_ROUNDS: Final = _counter(
    "respraft_read_rounds_total",
    "Number of read barriers. All waiting reads share one, so under load there are far fewer barriers than "
    "reads.",
)
FORWARDED_BATCHES: Final = _counter(
    "respraft_forwarded_batches_total",
    "Batches that were sent to the leader on another node, including repeated ones.",
)
DUPLICATES_SKIPPED: Final = _counter(
    "respraft_duplicates_skipped_total",
    "Log entries that were skipped because their batch had been applied before, or its session had ended. "
    "So no write is executed twice after a failover.",
)
PENDING_BATCHES: Final = _gauge(
    "respraft_pending_batches", "Batches of this node's clients that wait for their commit."
)
IN_FLIGHT_BYTES: Final = _gauge(
    "respraft_in_flight_bytes",
    "Size of the writes that wait for their commit. Above client.in_flight_bytes_max the node reads no "
    "requests.",
)
APPLY_SECONDS: Final = _histogram(
    "respraft_apply_seconds",
    "Time for applying committed entries in one turn of the event loop. Nothing else happens meanwhile.",
    buckets=_DISK_BUCKETS,
)

EXECUTION_SECONDS: Final = CountedHistogram(
    "respraft_execution_seconds",
    "Time for which commands keep this node busy, by their group in COMMAND DOCS. Other clients wait during "
    "this time. Each node executes all writes, and the reads of its own clients. Commands that run together "
    "share their time.",
    "family",  # string | hash | list ...
    REGISTRY,
)
LONG_COMMANDS_RUNNING: Final = _gauge(
    "respraft_long_commands_running",
    "Commands that run in a worker process, or wait for one. Every node shows the long write, which holds "
    "up all other writes. A node shows only its own long reads.",
    ["kind"],  # write | read
)
LONG_COMMAND_AGE_SECONDS: Final = _gauge(
    "respraft_long_command_age_seconds",
    "How long the oldest long command of this name has been running. The series exists only meanwhile.",
    ["kind", "command"],
)
LONG_COMMANDS: Final = _counter(
    "respraft_long_commands_total",
    "Long commands that have ended: 'completed', or without an effect: 'killed', 'timed_out', "
    "'out_of_memory' or 'worker_died'. Every node counts all long writes.",
    ["kind", "outcome"],
)

# --- Storage --------------------------------------------------------------------------------------------

LOG_FSYNC_SECONDS: Final = _histogram(
    "respraft_log_fsync_seconds",
    "Time for writing a batch to the log and syncing it to disk. No write can be faster.",
    buckets=_DISK_BUCKETS,
)
LOG_WRITTEN_BYTES: Final = _counter(
    "respraft_log_written_bytes_total",
    "Size of the log entries that were written. The total for the disk is higher, because the state is "
    "stored too.",
)
LOG_ENTRIES: Final = _gauge(
    "respraft_log_entries",
    "Number of entries in the log. It falls with each log compaction. If it only grows, a member is down or "
    "lagging, or the state is not flushed: compare respraft_state_durable_index with respraft_applied_index.",
)
DURABLE_INDEX: Final = _gauge(
    "respraft_state_durable_index",
    "Last log index that is in the flushed state. After a crash, the node replays the entries after it.",
)
STATE_FLUSH_SECONDS: Final = _histogram(
    "respraft_state_flush_seconds",
    "Time for flushing the state to disk, on a thread. After each flush, the log is compacted.",
    buckets=_LATENCY_BUCKETS,
)
SNAPSHOTS: Final = _counter(
    "respraft_snapshots_total",
    "Snapshots. 'sent': to a node that was too far behind. 'received': from another node. 'installed': "
    "replaced the state of this node. 'failed': could not be sent or opened. The node tries again. If it "
    "keeps failing, the cluster tolerates one failure fewer.",
    ["outcome"],  # sent | received | installed | failed
)
SNAPSHOTS_SENT: Final = SNAPSHOTS.labels("sent")
SNAPSHOTS_RECEIVED: Final = SNAPSHOTS.labels("received")
SNAPSHOTS_INSTALLED: Final = SNAPSHOTS.labels("installed")
SNAPSHOTS_FAILED: Final = SNAPSHOTS.labels("failed")
SNAPSHOTS_UNDER_WAY: Final = _gauge(
    "respraft_snapshots_under_way",
    "Number of nodes to which this node is sending a snapshot. The log after the snapshot is kept meanwhile.",
)
SNAPSHOT_SENT_BYTES: Final = _counter(
    "respraft_snapshot_sent_bytes_total",
    "Bytes of snapshots that were sent, without those that the receiver had kept.",
)
SNAPSHOT_RECEIVED_BYTES: Final = _counter(
    "respraft_snapshot_received_bytes_total",
    "Bytes of snapshots that were received, without those that this node had kept.",
)
BACKUPS: Final = _counter(
    "respraft_backups_total",
    "Backups that this node has made by itself (backup.directory). 'failed': the log says why, and the node "
    "tries again. A download that the node aborted for lack of disk space also counts as 'failed'.",
    ["outcome"],  # completed | failed
)
BACKUPS_COMPLETED: Final = BACKUPS.labels("completed")
BACKUPS_FAILED: Final = BACKUPS.labels("failed")
BACKUP_AGE_SECONDS: Final = _gauge(
    "respraft_backup_age_seconds",
    "Age of the newest point in time that can be restored from what this node has saved, with its 'archive' "
    "or from 'backups' alone. +Inf: there is none, or its group has no slot map. A node without "
    "backup.directory has no series.",
    ["kind"],  # archive | backups
)
BACKUP_AGE_LIMIT_SECONDS: Final = _gauge(
    "respraft_backup_age_limit_seconds",
    "The highest healthy value of respraft_backup_age_seconds: two minutes with an archive, or else two "
    "intervals and a minute.",
    ["kind"],  # archive | backups
)
ARCHIVE_GAPS: Final = _counter(
    "respraft_archive_gaps_total", "Times that log entries were gone before this node had archived them."
)
STATES_COMPARED: Final = _counter(
    "respraft_state_comparisons_total",
    "Consistency checks, by result: 'same', or 'different' if the data of at least one node is wrong.",
    ["outcome"],  # same | different
)
STATES_SAME: Final = STATES_COMPARED.labels("same")
STATES_DIFFERENT: Final = STATES_COMPARED.labels("different")
FINGERPRINT_MISMATCHES: Final = _counter(
    "respraft_fingerprint_mismatches_total",
    "Times that this node has noticed that a write had different results on different nodes.",
)
UNLOADABLE_ITEMS: Final = _gauge(
    "respraft_unloadable_items", "Stored users, settings and function libraries that this node cannot load."
)
BAD_ENTRY: Final = _gauge(
    "respraft_bad_entry",
    "1 for a log entry that has hung or crashed a node and its workers. The series exists while this node is "
    "'waiting', and for ten minutes after the leader's decision: 'keep', 'drop' or 'skip'.",
    ["entry", "command", "user", "state"],
)
FAILED_INDEXES: Final = _gauge(
    "respraft_failed_indexes", "Search indexes that could not be built or updated."
)
INTERNAL_ERRORS: Final = _counter(
    "respraft_internal_errors_total",
    "Commands that have failed on this node because of a defect of respraft.",
)
WATCH_FALLBACKS: Final = _counter(
    "respraft_watch_fallbacks_total",
    "Transactions that got nil because it was beyond a limit to tell whether a watched key had changed. Each "
    "node counts those in the log.",
)
REPLIES_LOST: Final = _counter(
    "respraft_snapshot_replies_lost_total",
    "Groups of commands whose replies were lost, because their results arrived in a snapshot. The clients "
    "were told.",
)
STATE_KEYS: Final = _gauge(
    "respraft_state_keys",
    "Number of keys in all databases. It may include keys that have expired and are not deleted yet.",
)
LARGE_COLLECTIONS: Final = _gauge(
    "respraft_large_collections",
    "Number of collections that commands have used in the last 10 minutes and that are larger than "
    "client.large_collection_elements or client.large_collection_bytes, up to 20. The log names them.",
)
LARGEST_COLLECTION_ELEMENTS: Final = _gauge(
    "respraft_largest_collection_elements",
    "Number of elements of the largest collection among respraft_large_collections.",
)
DISK_BYTES: Final = _gauge(
    "respraft_disk_bytes",
    "Size of the files in the data directory.",
    ["part"],  # raft | state
)
DISK_DEAD_BYTES: Final = _gauge(
    "respraft_disk_dead_bytes",
    "Estimated size of deleted and overwritten data that the state's files still have, before compression. "
    "The node frees it by itself.",
)
DISK_PINNED_BYTES: Final = _gauge(
    "respraft_disk_pinned_bytes",
    "Size of the files that the state no longer needs, but that a consistency check, a backup, a snapshot "
    "transfer or a long command still uses.",
)
DISK_STALLED: Final = _gauge(
    "respraft_disk_stalled",
    "1 while the log or the state of this node cannot be written, because its disk hangs.",
)
DISK_FREE_BYTES: Final = _gauge(
    "respraft_disk_free_bytes",
    "Free space on the disk of the data directory. Below storage.free_bytes_min, the cluster refuses "
    "commands that add data.",
)
DISK_BYTES_RAFT: Final = DISK_BYTES.labels("raft")
DISK_BYTES_STATE: Final = DISK_BYTES.labels("state")

# --- Clients --------------------------------------------------------------------------------------------

CONNECTED_CLIENTS: Final = _gauge("respraft_connected_clients", "Open client connections.")
REJECTED_CONNECTIONS: Final = _counter(
    "respraft_rejected_connections_total",
    "Connections that were refused because there were client.max_clients already.",
)
CLIENT_RECEIVED_BYTES: Final = _counter(
    "respraft_client_received_bytes_total", "Bytes received from clients."
)
CLIENT_SENT_BYTES: Final = _counter("respraft_client_sent_bytes_total", "Bytes sent to clients.")

# --- Peers. The label is the node id of the peer --------------------------------------------------------

PEER_CONNECTED: Final = _gauge(
    "respraft_peer_connected",
    "1 while this node is connected to the peer. Each node connects to every other one.",
    ["peer"],
)
HOST_PROBLEM: Final = _gauge(
    "respraft_host_problem",
    "1 while the host puts the node at risk. 'dns': lookups fail or are slow. 'memory': the memory limit is "
    "less than node.memory_bytes. 'hard_links': the file system of the data directory has none.",
    ["cause"],
)
CERTIFICATE_EXPIRY: Final = _gauge(
    "respraft_certificate_expiry_timestamp_seconds",
    "Unix time at which the node's TLS certificate ('certificate_file') or its CA ('ca_file') expires.",
    ["file"],
)
PEER_FAILING: Final = _gauge(
    "respraft_peer_failing",
    "1 if this node's last attempt to connect to the peer has failed for this cause (see RAFT.STATUS).",
    ["peer", "cause"],
)
PEER_SENT_BYTES: Final = _counter("respraft_peer_sent_bytes_total", "Bytes sent to the peer.", ["peer"])
PEER_RECEIVED_BYTES: Final = _counter(
    "respraft_peer_received_bytes_total", "Bytes received from the peer.", ["peer"]
)
PEER_DROPPED: Final = _counter(
    "respraft_peer_dropped_total",
    "Messages that were dropped, because the peer was not connected or its queue was full. Raft repeats "
    "them.",
    ["peer"],
)
PEER_ROUND_TRIP_SECONDS: Final = _gauge(
    "respraft_peer_round_trip_seconds",
    "Last time from a heartbeat to its answer. Shown by the leader. If it comes close to the election "
    "timeout, elections begin.",
    ["peer"],
)

# --- Sharding -------------------------------------------------------------------------------------------

SHARD_OWN: Final = _gauge(
    "respraft_shard_own",
    "1 for the group of this node, 0 for the other groups. Only a sharded cluster has these metrics.",
    ["of_group"],  # `group` is a label of the target, like `job`.
)
SHARD_SLOTS: Final = _gauge("respraft_shard_slots", "Hash slots of a group.", ["of_group"])
SHARD_READY_NODES: Final = _gauge(
    "respraft_shard_ready_nodes",
    "Nodes of a group that serve clients, as its leader says. 0: it does not answer this node's group.",
    ["of_group"],
)
SHARD_MOVE_AGE_SECONDS: Final = _gauge(
    "respraft_shard_move_age_seconds",
    "Age of the slot move in which this node's group takes part. The phase is 'frozen', 'cancelled', 'given' "
    "or 'purging' in its source, 'staged' or 'unpacking' in its target. Only a slow move has `slots`.",
    ["phase", "source", "target", "slots"],
)
SHARD_PLANNED_SLOTS: Final = _gauge(
    "respraft_shard_planned_slots", "Slots that this node's group has yet to move to other groups."
)
SHARD_MOVES: Final = _counter(
    "respraft_shard_moves_total",
    "Slot moves that this node has finished as the leader of the source group: 'given' (the slots have "
    "moved) or 'cancelled'.",
    ["outcome"],
)
SHARD_COMMANDS: Final = _counter(
    "respraft_shard_commands_total",
    "Commands that got MOVED ('moved'), 'waited' for a move, or got 'tryagain'.",
    ["outcome"],
)
SHARD_DROPPED_MESSAGES: Final = _counter(
    "respraft_shard_dropped_messages",
    "Messages of PUBLISH that another group did not get, because it was down or too slow.",
)

# --- The process ----------------------------------------------------------------------------------------

LOOP_LAG_SECONDS: Final = _histogram(
    "respraft_loop_lag_seconds",
    "Delay of a timer in the event loop. All work of this node waits as long.",
    buckets=_LOOP_BUCKETS,
)
TURN_SECONDS: Final = _histogram(
    "respraft_turn_seconds",
    "Time for one turn of the event loop: handle input, send messages, apply entries, answer clients.",
    buckets=_LOOP_BUCKETS,
)
GC_PAUSE_SECONDS: Final = _histogram(
    "respraft_gc_pause_seconds",
    "Pauses for Python's garbage collector. They should be rare and short.",
    buckets=_LOOP_BUCKETS,
)
STDERR_DROPPED_LINES: Final = _counter(
    "respraft_stderr_dropped_lines_total",
    "Lines of the log that were dropped, because stderr was blocked or could not be written.",
)
BUILD_INFO: Final = _gauge("respraft_build_info", "Always 1. The label is the version.", ["version"])
BUILD_INFO.labels(VERSION).set(1)

ProcessCollector(registry=REGISTRY)
PlatformCollector(registry=REGISTRY)
GCCollector(registry=REGISTRY)
# These would only repeat process_start_time_seconds.
cast(Callable[[], None], prometheus_client.disable_created_metrics)()


def render() -> bytes:
    """Return all metrics in the Prometheus text format, after updating the gauges."""
    for update in before_render:
        update()
    return prometheus_client.generate_latest(REGISTRY)


def count_differences() -> float:
    """Return how often this node has noticed that nodes have different data."""
    counters = (STATES_DIFFERENT, FINGERPRINT_MISMATCHES)
    return sum(family.samples[0].value for each in counters for family in each.collect())


def watch_garbage_collector() -> Callable[[], None]:
    """Measure the time of every garbage collection. Return a function that ends this."""
    began = 0.0

    def observe(phase: str, _info: dict[str, Any]) -> None:
        nonlocal began
        if phase == "start":
            began = time.perf_counter()
        else:
            GC_PAUSE_SECONDS.add([time.perf_counter() - began])

    gc.callbacks.append(observe)
    return lambda: gc.callbacks.remove(observe)
