"""`Stats` is where INFO, RAFT.STATUS and the metrics get the figures of a node."""

import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from respraft.config import ClientConfig
from respraft.config.memory import host_bytes, resident_bytes
from respraft.engine.command_stats import Meter
from respraft.engine.scripts.scripting import ScriptUsage
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.revision_clock import EXACT_MAX
from respraft.node.node import ConsensusNode
from respraft.raft.clock import TOLERANCE_MS
from respraft.server.stats.slowlog import SlowLog
from respraft.services.node_reports import Reports
from respraft.sharding.standing import Standing
from respraft.status import metrics
from respraft.status.durations import Duration, RecentRise
from respraft.status.errorstats import ErrorCounts
from respraft.status.events import EventLog
from respraft.status.node_status import (
    LONG_COMMANDS_SHOWN,
    Counters,
    DatabaseSize,
    NodeStatus,
    SnapshotStatus,
    node_status,
    node_view,
    size_of,
)
from respraft.status.node_view import BackupStatus, FilesStatus, NodeView
from respraft.status.rates import Rates
from respraft.status.recent_refusal import RecentRefusal
from respraft.status.risks import risks_of


class Stats:
    def __init__(
        self,
        node: ConsensusNode[Any],
        keyspace: KeyspaceMachine | None,
        *,
        config: Callable[[], ClientConfig],
        client_totals: Callable[[], Counters],
        clients_full: Callable[[], bool],
        pause_s: Callable[[], float],
        data_differs: Callable[[], bool],
        standing: Callable[[], Standing],
        rivals: Callable[[], tuple[int, ...]],
        unjoined: Callable[[], str],
        overridden: Callable[[], tuple[str, ...]],
        raft_users: Callable[[], tuple[str, ...]] = tuple,
        old_password_ms: Callable[[], int],
        backups: Callable[[], BackupStatus] | None,
        files: Callable[[], FilesStatus | None],
        reports: Reports | None,
        events: EventLog,
        call_soon: Callable[[Callable[[], None]], object],
    ) -> None:
        """Begin to count.

        Args:
            node: This node.
            keyspace: Its state machine, if that is a keyspace.
            config: Returns the present limits of SLOWLOG and LATENCY.
            client_totals: Returns the counters of all connections since the start.
            clients_full: Tells whether a new connection would be refused.
            pause_s: Returns how much longer CLIENT PAUSE lasts.
            data_differs: Tells whether the nodes have different data, and no majority has the same.
            standing: Returns whether the node may serve keys.
            rivals: Returns the nodes of other clusters that take this one's addresses for their own.
            unjoined: Returns `NodeView.unjoined`.
            overridden: Returns the settings that do not count, because the cluster has stored others.
            raft_users: Returns `NodeView.raft_users`.
            old_password_ms: Returns how long the password file has had another password than the node.
            backups: Returns how much can be restored. None: this node makes no backups.
            files: Returns the state of its dump and its AOF.
            reports: Has the reports of the other members. None: they send none.
            events: Gets what this process logs.
            call_soon: Runs a function after the current turn.
        """
        self._node = node
        self._keyspace = keyspace
        self._client_totals = client_totals
        self._clients_full = clients_full
        self._pause_s = pause_s
        self._data_differs = data_differs
        self._standing = standing
        self._rivals = rivals
        self._unjoined = unjoined
        self._overridden = overridden
        self._raft_users = raft_users
        self._old_password_ms = old_password_ms
        self._backups = backups
        self._files = files
        self._reports = reports
        self._started_s = time.monotonic()
        self._told_us = 0  # By TIME.
        self._host_bytes = host_bytes()
        self._reset_at = self.totals()
        self.run_id = secrets.token_hex(20)
        self.startup_bytes = resident_bytes()
        self.local_commands = 0
        self.meter = keyspace.meter if keyspace else Meter(time.perf_counter)
        self.slow_log = SlowLog(self.meter, config, time.time, call_soon)
        self._unsaved = Duration(time.monotonic)
        self._differences = RecentRise(metrics.count_differences, time.monotonic)
        self._defects = RecentRise(lambda: self.meter.internal_errors, time.monotonic)
        self.errors = ErrorCounts()
        self.events = events
        self.rates = Rates(self.totals, time.monotonic)
        self.refusal = RecentRefusal(
            time.monotonic, lambda: (node.replica.counters.own_batches, node.replica.leader)
        )

    def uptime_s(self) -> float:
        return time.monotonic() - self._started_s

    def wall_ms(self) -> int:
        """Return the cluster's Unix time, or that of this node's clock if the node does not know it."""
        self._node.driver.catch_up()
        replica = self._node.replica
        unix_ms, own_ms = replica.wall_offset.unix_ms(), time.time_ns() // 1_000_000
        if unix_ms is not None:
            return unix_ms
        return own_ms if replica.compat.wall_offset else max(replica.log_time_ms, own_ms)

    def next_time_us(self) -> int:
        """Return the same in microseconds, for TIME. It rises with each call, unless the clocks are set."""
        now_us = self._node.replica.wall_offset.unix_us(self._node.driver.unobserved_ms())
        if now_us is None:
            now_us = self.wall_ms() * 1000
        if self._keyspace is not None:
            now_us = max(now_us, self._keyspace.latest_time_us + 1)
        has_lagged = 0 <= self._told_us - now_us <= TOLERANCE_MS * 1000
        self._told_us = self._told_us + 1 if has_lagged else now_us
        return self._told_us

    def raft_status(self) -> NodeStatus:
        """Return the state of this node, and of the cluster as this node sees it."""
        status = node_status(
            self._node,
            self._host_bytes,
            data_differs=self._data_differs(),
            unloadable_items=self.unloadable_items(),
        )
        return replace(
            status,
            standing=self._standing().name.lower(),
            imports=self._keyspace.imports() if self._keyspace else 0,
        )

    def view(self, status: NodeStatus | None = None) -> NodeView:
        """Return what this node reports about itself. A caller that has `raft_status` passes it."""
        keyspace, time_ms = self._keyspace, self._node.replica.next_log_time_ms
        revision = keyspace.revisions.newest(self._node.replica.applied_index) if keyspace else 0
        status, backups = status or self.raft_status(), self._backups() if self._backups else None
        is_unsaved = backups is not None and backups.age_ms is None and not status.unready
        return replace(
            node_view(self._node, status),
            full_disks=keyspace.full_disks(time_ms) if keyspace else (),
            quarantined=tuple(keyspace.quarantined(time_ms)[-LONG_COMMANDS_SHOWN:]) if keyspace else (),
            failed_indexes=len(keyspace.failed_indexes()) if keyspace else 0,
            large_revisions=revision > EXACT_MAX,
            silent_groups=self._silent_groups(),
            overridden=self._overridden(),
            rivals=self._rivals(),
            unjoined=self._unjoined(),
            backups=backups,
            files=self._files(),
            unsaved_ms=self._unsaved.look(holds=is_unsaved),
            data_differed=self._differences.look(),
            had_internal_error=self._defects.look(),
            risks=risks_of(self._node.config, has_keyspace=keyspace is not None),
            raft_users=self._raft_users(),
            old_password_ms=self._old_password_ms(),
            pause_ms=round(self._pause_s() * 1000),
            refusal=self.refusal.name,
            clients_full=self._clients_full(),
        )

    def _silent_groups(self) -> tuple[tuple[int, int], ...]:
        slots = self._keyspace.slots if self._keyspace else None
        if slots is None or not self._standing().has_slots:  # Otherwise its leader does not ask them.
            return ()
        return tuple((group, slots.map.count_slots(group)) for group in slots.map.silent)

    def reports(self, status: NodeStatus | None = None) -> Sequence[NodeView]:
        """Return the report of this node, and those that it has of the other members."""
        status = status or self.raft_status()
        if self._reports is None:
            return [self.view(status)]
        return self._reports.views(self.view(status), status.members, self._node.network.status())

    def branch(self) -> str:
        """Return the branch in which the members save their backups, or ""."""
        others = self._reports.backups() if self._reports else None
        known = [*(others or ()), *([self._backups()] if self._backups else ())]
        return max([(each.branchings, each.history) for each in known if each.branchings], default=(0, ""))[1]

    def snapshots(self) -> list[SnapshotStatus]:
        """Return the states on this node's disk."""
        states, durable = self._node.states, self._node.replica.status().durable
        return [
            SnapshotStatus(
                number=states.number,
                index=durable.index,
                term=durable.term,
                time_ms=durable.time_ms,
                size_bytes=size_of(states.path),
                sent_to=states.sending,
            )
        ]

    def unloadable_items(self) -> int:
        """Return how many stored users, settings and function libraries this node cannot load."""
        return self._keyspace.unloadable_items() if self._keyspace else 0

    def database_sizes(self) -> Mapping[int, DatabaseSize]:
        """Return the databases that are not empty."""
        sizes = self._keyspace.sizes() if self._keyspace else {}
        return {number: DatabaseSize(keys=keys, expires=expires) for number, (keys, expires) in sizes.items()}

    def script_usage(self) -> ScriptUsage:
        """Return how many scripts and functions there are, and their memory."""
        return self._keyspace.script_usage() if self._keyspace else ScriptUsage(0, 0, 0, 0, 0, 0)

    def worker_cpu_s(self) -> tuple[float, float]:
        """Return the user and the system time of the workers that have ended."""
        return self._keyspace.worker_cpu_s() if self._keyspace else (0.0, 0.0)

    def totals(self) -> Counters:
        """Return the counters since the start of the process."""
        peers, keyspace = self._node.network.status().values(), self._keyspace
        totals = replace(
            self._client_totals(),
            peer_input_bytes=sum(peer.bytes_received for peer in peers),
            peer_output_bytes=sum(peer.bytes_sent for peer in peers),
            turns=self._node.driver.turns,
            turns_us=int(self._node.driver.turns_s * 1_000_000),
        )
        if keyspace is None:
            return totals
        return replace(
            totals,
            expired_keys=keyspace.expired_keys,
            expired_fields=keyspace.meter.expired_fields,
            evicted_bytes=keyspace.evicted_bytes,
            hits=keyspace.meter.lookups.hits,
            misses=keyspace.meter.lookups.misses,
        )

    def counters(self) -> Counters:
        """Return the counters since the last CONFIG RESETSTAT."""
        return self.totals().since(self._reset_at)

    def reset(self) -> None:
        """Carry out CONFIG RESETSTAT."""
        self._reset_at = self.totals()
        self.meter.reset()
        self.errors.reset()
