"""The service that asks other nodes for the clients of this one, and answers them."""

import asyncio
import time
from collections.abc import Callable
from typing import Any

from respraft.bootstrap.members import voters_of
from respraft.raft.message import NOBODY, NodeId
from respraft.replica.health import SILENT, STALL_MS
from respraft.runtime.effect_queue import EffectQueue
from respraft.runtime.jobs import TICK_S, Jobs
from respraft.runtime.services import Service, Services
from respraft.server.remote.commit_hints import CommitHints
from respraft.server.remote.fanout import FanOut
from respraft.server.remote.kill import Kills, OfNode
from respraft.server.remote.sentinel_ports import SentinelPorts
from respraft.services.wait_replicas import ReplicaWaits, guaranteed_replicas


class Remote(Service):
    name = "requests between nodes"

    def __init__(self, services: Services, effects: EffectQueue, answer: Callable[..., Any]) -> None:
        """`answer` is that of `FanOut`."""
        node, replica, send = services.node, services.node.replica, services.bus.sender
        loop, config = asyncio.get_running_loop(), node.config.client
        self._node = node
        self.commit_hints = CommitHints(
            effects,
            send=send(CommitHints),
            other_leader=lambda: NOBODY if replica.leading.active else replica.leader,
            report_commit=self._report_commit,
            report_all=self._report_all_commits,
        )
        self.replica_waits = ReplicaWaits(
            loop,
            send=send(ReplicaWaits),
            applied_index=lambda: replica.applied_index,
            guaranteed=lambda: guaranteed_replicas(voters_of(node), node.node_id),
            report_commit=self._report_commit,
            is_awaited=self._is_awaited,
        )
        self.fanout = FanOut(
            loop,
            send=send(FanOut),
            answer=answer,
            is_awaited=self._is_awaited,
        )
        self.kills = Kills(loop, self.fanout, OfNode(node))
        self.sentinel_ports = SentinelPorts(
            config.sentinel_listen, send(SentinelPorts), config.sentinel_announce_port
        )
        services.bus.receive(self.commit_hints, self.sentinel_ports, self.replica_waits, self.fanout)

    def start(self, jobs: Jobs) -> None:
        jobs.every(TICK_S, self.commit_hints.tick)
        jobs.every(TICK_S, self.sentinel_ports.tick)

    def _is_awaited(self, peer: NodeId) -> bool:
        """A learner is awaited for the sake of its own clients, unless it could not serve them either."""
        health, lag = self._node.replica.health, self._node.replica.lag
        lags = not health.is_ready(peer) and time.monotonic() * 1000 - lag.complete_ms(peer) > STALL_MS
        is_learner = peer in self._node.replica.membership.learners()
        return not (is_learner and (lags or health.problem_of(peer) == SILENT))

    def _report_commit(self, follower: NodeId) -> None:
        self._node.driver.wake()
        self._node.replica.leading.report_commit(follower)

    def _report_all_commits(self, followers: list[NodeId]) -> None:
        self._node.replica.leading.followers_with_readers = followers
