"""Passes the commands of all clients of a node to its replica, and gives them the answers."""

import asyncio
from collections.abc import Iterable
from typing import Final

from respraft.bootstrap.guard import ClusterGuard
from respraft.engine.ready_keys import ReadyKeys
from respraft.engine.slot_check import MOVED
from respraft.keyspace.slots import Slots
from respraft.node.replies import give
from respraft.replica.answer import Answer, Refusal, refuse
from respraft.replica.bundle import Bundle, Client
from respraft.resp.errors import ReplyError, diverged
from respraft.runtime.refusals import NO_CLUSTER, refusal_error, with_suspect
from respraft.runtime.services import Services
from respraft.server.clients.blocked_client import Request
from respraft.server.clients.blocking import BlockedClients
from respraft.server.clients.parked import ParkedCommands
from respraft.server.clients.remote_waiters import RemoteWaiters
from respraft.server.clients.unlocks import Unlocks
from respraft.server.connections.connection import ClientConnection
from respraft.server.connections.interface import Owner
from respraft.server.connections.registry import ConnectionRegistry
from respraft.server.connections.upstream import Upstream
from respraft.services.groups import Groups
from respraft.sharding.standing import Standing

_SERVING: Final = Standing.SERVING


class Gateway(Upstream):
    def __init__(
        self,
        server: Owner,
        services: Services,
        clients: ConnectionRegistry,
        guard: ClusterGuard,
        groups: Groups,
    ) -> None:
        node, loop, lookup = services.node, asyncio.get_running_loop(), server.table.lookup
        self._server = server
        self._replica = node.replica
        self._driver = node.driver
        self._machine = server.machine
        self._scheduler = server.scheduler
        self._accounts = server.accounts
        self._clients = clients
        self._guard = guard
        self._update_after_break = guard.succession.update_after_break
        self._groups = groups
        self._ownership = groups.ownership
        self._knows_removal = False
        self._parked = ParkedCommands(loop, must_wait=self._must_park, release=self._release)
        send = services.bus.sender(RemoteWaiters)
        self.blocked = BlockedClients(self, server.effects, loop, self._machine.meter, lookup, send=send)
        self._remote_waiters = self.blocked.queues.remote
        self._unlocks = Unlocks(loop, self._remote_waiters, lookup, self.ready_keys, self._give)
        services.bus.receive(self._remote_waiters)
        node.attach(self._give, server.effects)

    @property
    def slots(self) -> Slots | None:
        return self._machine.slots

    def has_indexes(self) -> bool:
        return self._machine.has_indexes()

    def standing(self) -> Standing:
        """Return whether this node may serve keys."""
        if self.slots is None and self._ownership.serves_without_map:
            return _SERVING
        return self._groups.standing()

    @property
    def now_ms(self) -> float:
        """See `Driver.now_ms`."""
        return self._driver.now_ms

    @property
    def is_congested(self) -> bool:
        return self._replica.congested

    def submit(self, commands: Bundle, /) -> Refusal | None:
        self._update_after_break()
        if self._guard.doubt and self._guard.is_in_doubt():
            self._parked.add(commands, self._server.config.client.park_ms / 1000)
            return None
        standing = self.standing()
        if standing is not _SERVING and commands.count and not self._replica.membership.closed:
            if standing is Standing.ASKING:
                self._parked.add(commands, self._server.config.client.park_ms / 1000)
                return None
            if not (standing is Standing.EMPTIED and _only_flushes(commands)):
                return Refusal.NO_SLOTS
        # Cluster clients send READONLY to every node, and take the leader's replies for the newest data. No
        # MOVED tells them when their node stops leading.
        if commands.stale and not (
            self._server.config.client.max_stale_ms
            and self._replica.follows_since(commands.client.created_ms)
        ):
            commands.stale = False
        if commands.stale and not commands.writes and self._server.remote.commit_hints.note_stale_read():
            commands.barrier = self.reserve_barrier()
        refusal = self._driver.submit(commands)
        if refusal is None:
            self.blocked.queues.submitted(commands)
            if self._remote_waiters.lines and _may_reply_late(commands.client):
                self._unlocks.submitted(commands)
        return refusal

    def reserve_barrier(self) -> int:
        return self._driver.reserve_barrier()

    def _must_park(self) -> bool:
        return self._guard.is_in_doubt() or self._is_asking()

    def _is_asking(self) -> bool:
        return self.standing() is Standing.ASKING

    def _release(self, commands: Bundle) -> None:
        """Submit or refuse parked commands. Their connection may have been closed for an outdated login."""
        client = commands.client
        refusal: Refusal | None
        if self._is_asking() or (
            isinstance(client, ClientConnection) and client.id not in self._clients.by_id
        ):
            refusal = Refusal.NO_LEADER if self._ownership.asked_s is None else Refusal.NO_SLOTS
        elif self._guard.is_in_doubt() and not self._guard.doubt_ends_soon():
            refusal = Refusal.NO_CLUSTER
        else:
            refusal = self.submit(commands)
        if refusal is not None:
            self._give(refuse([commands], refusal))

    def withdraw(self, client: Client) -> bool:
        self._replica.client_gone(client)
        return self._parked.withdraw(client) or self._replica.withdraw(client)

    def keep_place(self, bundle: Bundle, for_ms: float) -> bool:
        if bundle.client in self._parked:
            return False
        self._replica.keep_place(bundle, for_ms)
        return True

    def holds_writes(self) -> bool:
        return self._replica.gate.is_closed

    def refusal_error(self, refusal: Refusal) -> ReplyError:
        if refusal is Refusal.NO_SLOTS and (obstacle := self._groups.obstacle()):
            return ReplyError("CLUSTERDOWN", obstacle)
        if refusal is Refusal.REPLY_LOST and self.slots is not None:  # That reply may have been MOVED.
            refusal = Refusal.OUTCOME_UNKNOWN
        self._server.stats.refusal.note(refusal)
        if (suspect := self._replica.suspects.entry) is not None:
            return with_suspect(refusal, suspect.index)
        if refusal is Refusal.LOADING and self._replica.snapshots.state_is_wrong:
            return diverged()
        refused = self._replica.status().refused if refusal is Refusal.NO_CLUSTER else None
        empty = f"{NO_CLUSTER}: {advice}" if (advice := self._guard.awaits_init) else NO_CLUSTER
        return refusal_error(refusal, no_cluster=refused or self._guard.doubt or empty)

    def ready_keys(self) -> ReadyKeys:
        """Return what the keys of this node hold for blocked clients."""
        return self._machine.ready_keys(self._replica.log_time_ms)

    def next_log_time_ms(self) -> int:
        """Return about the time that a log entry would get now."""
        self._driver.catch_up()
        return self._replica.next_log_time_ms + int(self._driver.unobserved_ms())

    @property
    def applied_index(self) -> int:
        return self._replica.applied_index

    def _give(self, answers: Iterable[Answer]) -> None:
        """Give the answers of a turn to the clients. It may have none if it applies or waits to apply."""
        clients = self._clients
        self._scheduler.limit_in_flight(is_limited=not self._replica.gate.is_closed)
        self._accounts.renew_if_changed()  # The ACL may forbid some answers by now.
        if self.standing() is not _SERVING and self.slots is not None:
            answers = [_revoked(answer) for answer in answers]
        answers = self.blocked.take_answers(answers)
        if self._unlocks.expected:
            answers = self._unlocks.take_answers(answers)
        clients.answer_late()  # Consumers come first, so that they block again before the next pushes.
        give(answers)
        clients.answer_late()
        clients.resume_reading()
        self.notice_removal()

    def notice_removal(self) -> None:
        """Close all clients once, after the messages that they are due (`clients/waiting.py`)."""
        if self._replica.membership.removed and not self._knows_removal:
            self._knows_removal = True
            self._server.effects.when_delivered().when_resolved(lambda _: self._send_clients_away())

    def _send_clients_away(self) -> None:
        self._server.pause.end()
        self._server.pubsub.change_feed.tell_positions()
        self._clients.send_away()


def _revoked(answer: Answer) -> Answer:
    """Withhold the replies of a group that may not serve. `submit` cannot tell before it has the map."""
    if not (answer.replies and isinstance(answer.client, ClientConnection | Request)):
        return answer
    if all(isinstance(reply, ReplyError) and reply.code == MOVED for reply in answer.replies):
        return answer  # Nothing has run.
    return Answer(answer.client, answer.count + len(answer.unrun), (), Refusal.OUTCOME_UNKNOWN)


def _may_reply_late(client: Client) -> bool:
    """A client that tracks keys needs its reply before the effects of later writes."""
    return isinstance(client, ClientConnection) and client.tracking is None


def _only_flushes(commands: Bundle) -> bool:
    """Tell whether this is FLUSHALL. `shard repair` takes an emptied group only without keys."""
    return not commands.reads and all(write[0].upper() == b"FLUSHALL" for write in commands.writes)
