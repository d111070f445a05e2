"""The service behind SUBSCRIBE, keyspace notifications and RAFT.WATCH: it creates their parts."""

import asyncio

from respraft.engine.served_machine import ServedMachine
from respraft.keyspace.settings import EVENT_LEASE
from respraft.node.node import ConsensusNode
from respraft.runtime.effect_queue import EffectQueue
from respraft.runtime.jobs import TICK_S, Jobs
from respraft.runtime.services import Service, Services
from respraft.server.pubsub.change_feed import SETTING, ChangeFeed
from respraft.server.pubsub.cuts import Cuts
from respraft.server.pubsub.event_lease import EventLease
from respraft.server.pubsub.history_fetch import HistoryFetch
from respraft.server.pubsub.subscriptions import Subscriptions


class PubSub(Service):
    name = "pub/sub"

    def __init__(self, services: Services, effects: EffectQueue, subscriptions: Subscriptions) -> None:
        node: ConsensusNode[ServedMachine] = services.node
        machine, peer = node.machine, node.config.peer
        self._readiness = node.replica.readiness
        self._subscriptions = subscriptions
        self.cuts: Cuts | None = None
        """None: subscriptions have no place in the log, and change at once."""
        self.event_lease = EventLease(
            stored=lambda: machine.settings().get(EVENT_LEASE, 0),
            submit=node.driver.submit,
            when_delivered=effects.when_delivered,
        )
        self.change_feed = ChangeFeed(
            effects,
            newest_revision=lambda: machine.newest_revision(node.replica.applied_index),
            revisions_max=lambda: machine.settings().get(SETTING, 0),
            call_later=asyncio.get_running_loop().call_later,
        )
        self.history_fetch = HistoryFetch(
            self.change_feed,
            send=services.bus.sender(HistoryFetch),
            is_ready=lambda: self._readiness.is_ready,
            message_bytes_max=min(peer.message_bytes_max, peer.queue_bytes_max),
        )
        services.bus.receive(subscriptions.remote, self.history_fetch)

    def start(self, jobs: Jobs) -> None:
        jobs.every(TICK_S, self._renew_lease)
        jobs.every(TICK_S, self.history_fetch.tick)

    @property
    def unready(self) -> str:
        return self.history_fetch.unready

    def _renew_lease(self) -> None:
        if self._readiness.is_ready:
            self.event_lease.tick(has_subscribers=bool(self._subscriptions.event_subscribers))
