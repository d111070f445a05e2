"""The blocked clients of one life: production's `BlockedClients`, with the part of the server that it
needs."""

from collections.abc import Callable, Sequence
from itertools import count
from typing import TYPE_CHECKING, Any

from respraft.commands.registry import lookup
from respraft.engine.effect_types import KeyEffect
from respraft.engine.ready_keys import ReadyKeys
from respraft.raft.message import NodeId
from respraft.replica.answer import Refusal
from respraft.replica.bundle import Bundle, Client
from respraft.replica.message import BusMessage
from respraft.resp.errors import ReplyError
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.clients.blocking import KEYS_BYTES_MAX, KEYS_MAX, BlockedClients
from respraft.server.clients.wait_queues import SERVE_S_MAX
from tests.simulation.process import SimulatedLoop

if TYPE_CHECKING:
    from tests.simulation.node import SimulatedNode


class Timer:
    def __init__(self, callback: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        self._callback = callback
        self._arguments = arguments
        self._cancelled = False

    def cancel(self) -> None:
        self._cancelled = True

    def run(self) -> None:
        if not self._cancelled:
            self._callback(*self._arguments)


class Room:
    """Implements `blocked_client.Owner`, and the event loop of the blocked clients."""

    def __init__(self, node: SimulatedNode, loop: SimulatedLoop) -> None:
        self._node = node
        self._loop = loop
        self.call_soon = loop.call_soon
        self.effects = EffectQueue(
            want=lambda kinds: node.machine.want_effects(kinds | node.habits.effects),
            call_soon=loop.call_soon,
            first_new_revision=lambda: node.machine.revisions.first_of(node.replica.inherited_index + 1),
        )
        self.has_listeners = bool(node.world.faults.workers)
        rng = node.rng
        self.waiting = BlockedClients(
            self,
            self.effects,
            self,
            node.machine.meter,
            lookup,
            send=self._send,
            keys_max=rng.choice((KEYS_MAX, KEYS_MAX, 2)),
            keys_bytes_max=rng.choice((KEYS_BYTES_MAX, KEYS_BYTES_MAX, 4000)),
            clock_s=count(
                0, rng.choice((0, 2 * SERVE_S_MAX))
            ).__next__,  # Some nodes serve one queue per pass.
        )

    @property
    def slots(self):
        return self._node.machine.slots

    @property
    def applied_index(self) -> int:
        return self._node.replica.applied_index

    def _send(self, to: NodeId, data: bytes) -> None:
        """Only runs with workers have a bus."""
        node = self._node
        if node.world.faults.workers:
            node.world.network.send(node, to, BusMessage(node.id, data))

    def call_later(self, delay_s: float, callback: Callable[..., None], *arguments: Any) -> Timer:
        """Start a timer that can be cancelled."""
        timer = Timer(callback, arguments)
        self._loop.call_later(delay_s, timer.run)
        return timer

    def report(self, effects: Sequence[KeyEffect], missed: bool) -> None:
        """Take the effects of a turn, as `node/node.py` does."""
        if self.has_listeners:
            if missed:
                self.effects.on_effects_missed()
            if effects:
                self.effects.on_effects(effects)

    def submit(self, bundle: Bundle) -> Refusal | None:
        """Give the bundle of any client to the node."""
        refusal = self._node.driver.submit(bundle)
        if refusal is None:
            self.waiting.queues.submitted(bundle)
        return refusal

    def withdraw(self, client: Client) -> bool:
        """See `blocked_client.Owner`."""
        self._node.replica.client_gone(client)
        return self._node.replica.withdraw(client)

    def holds_writes(self) -> bool:
        """See `blocked_client.Owner`."""
        return self._node.replica.gate.is_closed

    def refusal_error(self, refusal: Refusal) -> ReplyError:
        """Return an error whose code names the refusal."""
        return ReplyError(refusal.name, "refused")

    def next_log_time_ms(self) -> int:
        """See `blocked_client.Owner`."""
        self._node.driver.catch_up()
        return self._node.replica.next_log_time_ms + int(self._node.driver.unobserved_ms())

    def ready_keys(self) -> ReadyKeys:
        """See `blocked_client.Owner`."""
        return self._node.machine.ready_keys(self._node.replica.log_time_ms)
