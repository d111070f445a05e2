"""Copies the counters and the status of a node into its Prometheus metrics."""

import time
from collections.abc import Iterable, Mapping
from itertools import accumulate
from math import inf
from typing import Final

from prometheus_client import Counter

from respraft.engine.catalog.definition import Definition
from respraft.engine.catalog.documentation import group
from respraft.engine.command_stats import BUCKETS, Usage
from respraft.engine.long.commands import OUTCOMES, READ, WRITE
from respraft.keyspace.shard_map import Phase, ShardMap
from respraft.monitoring.backup_findings import lacks_its_data
from respraft.monitoring.diagnosis import lag_ms
from respraft.monitoring.finding_log import FindingLog
from respraft.monitoring.large_keys import LargeKeyMonitor
from respraft.output_buffer import dropped_lines
from respraft.peer.failure import Cause
from respraft.peer.interface import PeerStatus
from respraft.raft.message import NOBODY, NodeId
from respraft.raft.ready import Role
from respraft.replica.status import ReplicaStatus
from respraft.server.server import Server
from respraft.status import metrics
from respraft.status.errorstats import LASTING
from respraft.status.findings import Kind, Onset
from respraft.status.histograms import Buckets
from respraft.status.node_status import Counters, cause_of, long_commands_of, size_of
from respraft.status.node_view import HOST_PROBLEMS, NodeView
from respraft.status.pins import all_pinned_bytes, free_bytes_of
from respraft.storage.files import File

_OTHER: Final = "other"
"""Commands that no client can send, such as the notes of nodes about their disks."""

_SHOWN: Final = range(1, 22, 2)
"""Buckets of `Usage` whose bounds Prometheus gets: 2 us, 8 us, 32 us, up to 2 s. More buckets would take more
time on the event loop, which writes the metrics."""

assert _SHOWN[-1] < BUCKETS

SLOW_MOVE_S: Final = 5.0
"""Only an older move has its slots in a label. Otherwise each scrape of a rebalance would add a series."""


class GroupTimes:
    """Adds up INFO commandstats by command group, as COMMAND DOCS names them."""

    def __init__(self, commands: Iterable[Definition]) -> None:
        """Take all commands of the server."""
        self._groups = {definition.full_name: group(definition) for definition in commands}
        self._names = sorted({*self._groups.values(), _OTHER})

    def totals(self, usage: Mapping[str, Usage]) -> dict[str, Usage]:
        """Return how the commands of each group were used.

        Groups without commands are there, too. If the series of a group began with its first command,
        Prometheus would not count this command.

        Args:
            usage: Of each command.
        """
        totals = {name: Usage() for name in self._names}
        for name, each in usage.items():
            totals[self._groups.get(name.partition("|")[0], _OTHER)].add(each)
        return totals


def histogram(usage: Usage) -> Buckets:
    """Return how many calls took how many seconds."""
    calls = list(accumulate(usage.histogram))
    bounds = [(repr((1 << place) / 1_000_000), float(calls[place])) for place in _SHOWN]
    return [*bounds, ("+Inf", float(usage.calls))], usage.took_us / 1_000_000


class Collector:
    """Updates the metrics: histograms in `collect`, gauges and counters in `update`."""

    def __init__(self, server: Server, findings: FindingLog) -> None:
        """Read from the parts of `server`."""
        self._server = server
        self._findings = findings
        self._totals: dict[int, float] = {}
        self._peers: set[NodeId] = set()  # Peers that have metrics.
        self._leader = NOBODY
        self._large = LargeKeyMonitor(server.stats.meter.large, server.config.client, time.monotonic)
        self._groups = GroupTimes(server.table.commands)

    def collect(self) -> None:
        """Move the samples into the histograms. Call this about once a second, so that there are few
        samples."""
        driver = self._server.node.driver
        samples = self._server.replica.take_samples()
        metrics.COMMAND_SECONDS.add([took_ms / 1000 for took_ms in samples.batch_ms])
        metrics.BATCH_COMMANDS.add(samples.batch_commands)
        metrics.READ_BARRIER_SECONDS.add([took_ms / 1000 for took_ms in samples.barrier_ms])
        timings = driver.take_timings()
        metrics.TURN_SECONDS.add(timings.turn_s)
        metrics.APPLY_SECONDS.add(timings.apply_s)
        metrics.LOG_FSYNC_SECONDS.add(timings.fsync_s)
        metrics.LOOP_LAG_SECONDS.add(timings.lag_s)
        metrics.STATE_FLUSH_SECONDS.add(self._server.node.states.take_flush_seconds())
        self._large.collect()
        leader = self._server.replica.leader
        if leader not in (NOBODY, self._leader):
            self._leader = leader
            metrics.LEADER_CHANGES.inc()

    def update(self) -> None:
        """Set all metrics that need no samples. Call this before the metrics are rendered."""
        self.collect()
        server = self._server
        state = server.replica.status()
        metrics.IS_READY.set(server.check_serving()[0])
        self._raise(metrics.STDERR_DROPPED_LINES, dropped_lines())
        self._set_raft(state)
        self._set_replica(state)
        self._set_long_commands(state)
        self._set_view(server.stats.view())
        self._set_findings()
        self._set_lags()
        self._set_storage()
        self._set_groups()
        self._set_clients(server.stats.totals())
        peers = server.node.network.status()
        self._forget_peers(self._peers - peers.keys())
        self._peers = set(peers)
        for peer_id, peer in sorted(peers.items()):
            self._set_peer(str(peer_id), peer)
        for progress in state.raft.peers:
            if progress.round_trip_ms < inf:
                metrics.PEER_ROUND_TRIP_SECONDS.labels(str(progress.id)).set(progress.round_trip_ms / 1000)

    def _set_raft(self, state: ReplicaStatus) -> None:
        raft = state.raft
        metrics.HAS_LEADER.set(raft.leader != NOBODY)
        metrics.IS_LEADER.set(raft.role is Role.LEADER)
        configuration = raft.configuration
        member = configuration.member(raft.id) if configuration is not None else None
        metrics.IS_LEARNER.set(member is not None and not member.voter)
        metrics.MEMBER_INFO.clear()
        if configuration is not None and member is not None:
            metrics.MEMBER_INFO.labels(f"{configuration.origin:x}-{raft.id}").set(1)
        metrics.IS_REMOVED.set(self._server.replica.membership.removed)
        metrics.MEMBERS.set(len(configuration.members) if configuration is not None else 0)
        metrics.VOTERS.set(len(configuration.voters()) if configuration is not None else 0)
        metrics.MEMBERSHIP_CHANGING.set(configuration is not None and not configuration.settled)
        metrics.TERM.set(raft.term)
        metrics.COMMIT_INDEX.set(raft.commit_index)
        metrics.APPLIED_INDEX.set(state.applied_index)
        metrics.LAST_INDEX.set(raft.last_index)
        metrics.LOG_ENTRIES.set(raft.last_index + 1 - raft.first_index)
        metrics.DURABLE_INDEX.set(state.durable.index)
        metrics.LOG_CLOCK_SKEW_SECONDS.set(state.skew_ms / 1000)

    def _set_replica(self, state: ReplicaStatus) -> None:
        counters = self._server.replica.counters
        self._raise(metrics.PROPOSALS_COMMITTED, counters.own_batches)
        self._raise(metrics.LEADER_TRANSFERS_BEGUN, state.transfers_begun)
        self._raise(metrics.LEADER_TRANSFERS_DONE, state.transfers_done)
        self._raise(metrics.COMMANDS_READ_STALE, counters.reads_stale)
        self._raise(metrics.PROPOSALS_REFUSED, state.refused_total)
        self._raise(metrics.PROPOSALS_LOST, state.lost_total)
        self._raise(metrics.COMMANDS_WRITE, counters.own_commands)
        self._raise(metrics.COMMANDS_READ, counters.reads_answered)
        self._raise(metrics.COMMANDS_LOCAL, self._server.stats.local_commands)
        self._raise(metrics.READ_ROUNDS, counters.barriers_asked)
        self._raise(metrics.FORWARDED_BATCHES, counters.forwards_sent)
        self._raise(metrics.DUPLICATES_SKIPPED, counters.batches_skipped)
        self._raise(metrics.SNAPSHOTS_INSTALLED, counters.snapshots_installed)
        self._raise(metrics.REPLIES_LOST, counters.replies_lost)
        self._raise(metrics.INTERNAL_ERRORS, self._server.stats.meter.internal_errors)
        self._raise(metrics.WATCH_FALLBACKS, self._server.stats.meter.watch_fallbacks)
        groups = self._groups.totals(self._server.stats.meter.usage())
        metrics.EXECUTION_SECONDS.set({name: histogram(usage) for name, usage in groups.items()})
        metrics.DISK_STALLED.set(bool(state.stall))
        metrics.PENDING_BATCHES.set(state.outstanding)
        metrics.IN_FLIGHT_BYTES.set(state.in_flight_bytes)

    def _set_long_commands(self, state: ReplicaStatus) -> None:
        running, ended = long_commands_of(state), self._server.stats.meter.long_commands
        metrics.LONG_COMMAND_AGE_SECONDS.clear()
        for each in reversed(running):  # So the oldest one of a name counts.
            metrics.LONG_COMMAND_AGE_SECONDS.labels(each.kind, each.name.lower()).set(each.age_ms / 1000)
        for kind in (WRITE, READ):
            metrics.LONG_COMMANDS_RUNNING.labels(kind).set(sum([each.kind == kind for each in running]))
            for outcome in OUTCOMES.values():
                self._raise(metrics.LONG_COMMANDS.labels(kind, outcome), ended[kind, outcome])

    def _set_view(self, view: NodeView) -> None:
        metrics.FEATURE_LEVEL.labels("used").set(view.level)
        metrics.FEATURE_LEVEL.labels("supported").set(view.level_max)
        is_current = view.takes_part and view.id not in self._server.replica.membership.learners()
        metrics.WRITES_BLOCKED.labels("disk_full").set(is_current and bool(view.full_disks))
        metrics.WRITES_BLOCKED.labels("client_pause").set(view.pause_ms > 0)
        metrics.UNLOADABLE_ITEMS.set(view.unloadable_items)
        metrics.FAILED_INDEXES.set(view.failed_indexes)
        if (backups := view.backups) is not None:
            kind = "archive" if backups.archives else "backups"
            is_void = lacks_its_data(self._server.stats.reports())
            age_ms = inf if backups.age_ms is None or is_void else backups.age_ms
            metrics.BACKUP_AGE_SECONDS.labels(kind).set(age_ms / 1000)
            metrics.BACKUP_AGE_LIMIT_SECONDS.labels(kind).set(backups.age_ms_max / 1000)
        metrics.BAD_ENTRY.clear()
        if (entry := view.bad_entry) is not None and entry.has_failed:
            state = "waiting" if entry.is_waiting else entry.ruling.lower()
            metrics.BAD_ENTRY.labels(entry.index, entry.work, entry.user, state).set(1)
        for cause in HOST_PROBLEMS:
            metrics.HOST_PROBLEM.labels(cause).set(cause in view.host_problems)
        if (certificates := self._server.node.certificates) is not None:
            metrics.CERTIFICATE_EXPIRY.clear()
            for key, end_s in certificates.expiries.items():
                metrics.CERTIFICATE_EXPIRY.labels(key).set(end_s)

    def _set_findings(self) -> None:
        found = {each.kind for each in self._findings.look()}
        for kind in Kind:
            if kind.onset is not Onset.TOOL:
                metrics.FINDING.labels(kind.label, kind.severity).set(kind in found)

    def _set_lags(self) -> None:
        metrics.LEARNER_LAG_SECONDS.clear()
        learners = self._server.replica.membership.learners()
        nodes = self._server.stats.reports() if learners else ()
        for each in learners:
            found_ms = lag_ms(nodes, each)
            metrics.LEARNER_LAG_SECONDS.labels(str(each)).set(inf if found_ms is None else found_ms / 1000)

    def _set_groups(self) -> None:
        slots, directory = self._server.slots, self._server.groups.directory
        if slots is None or directory is None:
            return
        self._raise(metrics.SHARD_DROPPED_MESSAGES, directory.dropped)
        for gauge in (metrics.SHARD_OWN, metrics.SHARD_SLOTS, metrics.SHARD_READY_NODES):
            gauge.clear()
        for number in slots.map.groups():
            metrics.SHARD_OWN.labels(str(number)).set(number == slots.group)
            metrics.SHARD_SLOTS.labels(str(number)).set(slots.map.count_slots(number))
            metrics.SHARD_READY_NODES.labels(str(number)).set(slots.map.count_ready(number))
        self._set_moves(slots.map)

    def _set_moves(self, known: ShardMap) -> None:
        stats, move = self._server.stats, known.move
        metrics.SHARD_PLANNED_SLOTS.set(known.plan.count_slots())
        for verdict in (Phase.GIVEN, Phase.CANCELLED):  # So that rate() counts the first one.
            metrics.SHARD_MOVES.labels(verdict.value)
        for code in LASTING:
            self._raise(metrics.SHARD_COMMANDS.labels(code.lower()), stats.errors.since_start(code))
        self._raise(metrics.SHARD_COMMANDS.labels("waited"), self._server.shelved.commands)
        metrics.SHARD_MOVE_AGE_SECONDS.clear()
        if move is not None:
            age_s = move.age_s(stats.wall_ms())
            slots = f"{move.first}-{move.last}" if age_s >= SLOW_MOVE_S else ""
            metrics.SHARD_MOVE_AGE_SECONDS.labels(move.phase.value, move.source, move.target, slots).set(
                age_s
            )

    def _set_storage(self) -> None:
        server = self._server
        self._raise(metrics.LOG_WRITTEN_BYTES, server.node.log_store.status().written_bytes)
        metrics.STATE_KEYS.set(sum(size.keys for size in server.stats.database_sizes().values()))
        metrics.LARGE_COLLECTIONS.set(self._large.count)
        metrics.LARGEST_COLLECTION_ELEMENTS.set(self._large.elements)
        data_dir = server.config.node.data_dir
        metrics.DISK_BYTES_RAFT.set(size_of(data_dir / File.LOG))
        metrics.DISK_BYTES_STATE.set(size_of(data_dir / File.STATES))
        metrics.DISK_DEAD_BYTES.set(self._server.node.dead_bytes)
        metrics.DISK_PINNED_BYTES.set(all_pinned_bytes(server.node))
        metrics.DISK_FREE_BYTES.set(free_bytes_of(data_dir))
        states = server.node.states.counters
        self._raise(metrics.SNAPSHOTS_SENT, states.sent)
        self._raise(metrics.SNAPSHOTS_RECEIVED, states.received)
        self._raise(metrics.SNAPSHOTS_FAILED, states.failed)
        self._raise(metrics.SNAPSHOT_SENT_BYTES, states.sent_bytes)
        self._raise(metrics.SNAPSHOT_RECEIVED_BYTES, states.received_bytes)
        metrics.SNAPSHOTS_UNDER_WAY.set(len(server.node.states.sending))

    def _set_clients(self, counters: Counters) -> None:
        metrics.CONNECTED_CLIENTS.set(len(self._server.clients.by_id))
        self._raise(metrics.REJECTED_CONNECTIONS, counters.rejected)
        self._raise(metrics.CLIENT_RECEIVED_BYTES, counters.input_bytes)
        self._raise(metrics.CLIENT_SENT_BYTES, counters.output_bytes)

    def _forget_peers(self, gone: set[NodeId]) -> None:
        """Delete the metrics of removed peers. Otherwise they would appear as unreachable forever."""
        for peer_id in gone:
            label = str(peer_id)
            for counter in (metrics.PEER_SENT_BYTES, metrics.PEER_RECEIVED_BYTES, metrics.PEER_DROPPED):
                self._totals.pop(id(counter.labels(label)), None)
                counter.remove(label)
            for gauge in (metrics.PEER_CONNECTED, metrics.PEER_ROUND_TRIP_SECONDS):
                gauge.labels(label)  # Creates the label if it does not exist; `remove` requires it.
                gauge.remove(label)
            for cause in Cause:
                metrics.PEER_FAILING.remove(label, cause.value)

    def _set_peer(self, label: str, peer: PeerStatus) -> None:
        metrics.PEER_CONNECTED.labels(label).set(peer.connected)
        present = cause_of(peer)
        for cause in Cause:
            metrics.PEER_FAILING.labels(label, cause.value).set(present == cause)
        self._raise(metrics.PEER_SENT_BYTES.labels(label), peer.bytes_sent)
        self._raise(metrics.PEER_RECEIVED_BYTES.labels(label), peer.bytes_received)
        self._raise(metrics.PEER_DROPPED.labels(label), peer.messages_dropped)

    def _raise(self, counter: Counter, total: float) -> None:
        """Raise a counter to a total that another object counts. This is cheaper than one call for each
        event."""
        key = id(counter)  # Safe as a key, because a metric keeps its labelled children alive.
        counter.inc(total - self._totals.get(key, 0))
        self._totals[key] = total
