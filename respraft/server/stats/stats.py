"""Gives INFO, RAFT.STATUS and the metrics the counters and the status of a node."""

import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from respraft.config import ClientConfig
from respraft.config.memory import resident_bytes
from respraft.engine.served_machine import ServedMachine
from respraft.raft.clock import TOLERANCE_MS
from respraft.runtime.jobs import TICK_S, Jobs
from respraft.runtime.services import Service, Services
from respraft.server.stats.slowlog import SlowLog
from respraft.services.node_reports import Views
from respraft.status.durations import RecentRise
from respraft.status.errorstats import ErrorCounts
from respraft.status.events import EventLog
from respraft.status.node_status import (
    Counters,
    DatabaseSize,
    NodeStatus,
    SnapshotStatus,
    size_of,
)
from respraft.status.node_view import NodeView
from respraft.status.rates import Rates
from respraft.status.recent_refusal import RecentRefusal
from respraft.status.risks import risks_of


class Stats(Service):
    name = "statistics"

    def __init__(
        self,
        services: Services,
        config: Callable[[], ClientConfig],
        client_totals: Callable[[], Counters],
        call_soon: Callable[[Callable[[], None]], object],
        *,
        views: Views,
        events: EventLog,
    ) -> None:
        """Begin to count.

        Args:
            services: Those of this node.
            config: Returns the present limits of SLOWLOG and LATENCY.
            client_totals: Returns the counters of all connections since the start.
            call_soon: Runs a function after the current turn.
            views: Adds the reports of other members, if they send any.
            events: What RAFT.EVENTS shows.
        """
        self._services = services
        self._node = node = services.node
        self._machine: ServedMachine = node.machine
        self._client_totals = client_totals
        self._views = views
        self._started_s = time.monotonic()
        self._told_us = 0  # By TIME.
        self._reset_at = self.totals()
        self.run_id = secrets.token_hex(20)
        self.startup_bytes = resident_bytes()
        self.local_commands = 0
        self.meter = self._machine.meter
        self.slow_log = SlowLog(self.meter, config, time.time, call_soon)
        self._defects = RecentRise(lambda: self.meter.internal_errors, time.monotonic)
        self.errors = ErrorCounts()
        self.events = events
        self.rates = Rates(self.totals, time.monotonic)
        self.refusal = RecentRefusal(
            time.monotonic, lambda: (node.replica.counters.own_batches, node.replica.leader)
        )

    def start(self, jobs: Jobs) -> None:
        jobs.every(TICK_S, self.rates.tick)

    def in_view(self, view: NodeView) -> NodeView:
        risks = (*view.risks, *risks_of(self._node.config))
        return view.amended(had_internal_error=self._defects.look(), refusal=self.refusal.name, risks=risks)

    def uptime_s(self) -> float:
        return time.monotonic() - self._started_s

    def wall_ms(self) -> int:
        """Return the cluster's Unix time, or that of this node's clock if the node does not know it."""
        self._node.driver.catch_up()
        unix_ms = self._node.replica.wall_offset.unix_ms()
        return time.time_ns() // 1_000_000 if unix_ms is None else unix_ms

    def next_time_us(self) -> int:
        """Return the same in microseconds, for TIME. It rises with each call, unless the clocks are set."""
        now_us = self._node.replica.wall_offset.unix_us(self._node.driver.unobserved_ms())
        if now_us is None:
            now_us = self.wall_ms() * 1000
        now_us = max(now_us, self._machine.latest_time_us + 1)
        has_lagged = 0 <= self._told_us - now_us <= TOLERANCE_MS * 1000
        self._told_us = self._told_us + 1 if has_lagged else now_us
        return self._told_us

    def raft_status(self) -> NodeStatus:
        """Return the state of this node, and of the cluster as this node sees it."""
        return self._services.status()

    def view(self) -> NodeView:
        """Return what this node reports about itself."""
        return self._services.view(self.raft_status())

    def reports(self) -> Sequence[NodeView]:
        """Return the report of this node, and those that it has of the other members."""
        status = self.raft_status()
        return self._views(self._services.view(status), status.members, self._node.network.status())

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

    def database_sizes(self) -> Mapping[int, DatabaseSize]:
        """Return the databases that are not empty."""
        sizes = self._machine.sizes()
        return {number: DatabaseSize(keys=keys, expires=expires) for number, (keys, expires) in sizes.items()}

    def totals(self) -> Counters:
        """Return the counters since the start of the process."""
        peers, machine = self._node.network.status().values(), self._machine
        return replace(
            self._client_totals(),
            peer_input_bytes=sum(peer.bytes_received for peer in peers),
            peer_output_bytes=sum(peer.bytes_sent for peer in peers),
            turns=self._node.driver.turns,
            turns_us=int(self._node.driver.turns_s * 1_000_000),
            expired_keys=machine.expired_keys,
            expired_fields=machine.meter.expired_fields,
            evicted_bytes=machine.evicted_bytes,
            hits=machine.meter.lookups.hits,
            misses=machine.meter.lookups.misses,
        )

    def counters(self) -> Counters:
        """Return the counters since the last CONFIG RESETSTAT."""
        return self.totals().since(self._reset_at)

    def reset(self) -> None:
        """Carry out CONFIG RESETSTAT."""
        self._reset_at = self.totals()
        self.meter.reset()
        self.errors.reset()
