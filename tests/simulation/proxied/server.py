"""A simulated node with production's `Server`, which takes real bytes from its clients.

The bus between the servers loses every message, as it may.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from respraft import assembly
from respraft.bootstrap.guard import ClusterGuard
from respraft.config import Config
from respraft.engine.effect_types import KeyEffect
from respraft.node import replies
from respraft.node.driver import Driver
from respraft.peer.callers import Callers
from respraft.replica.answer import Answer
from respraft.runtime import services
from respraft.server import gateway, server
from respraft.server.commands.sentinel import SwitchMasterEvents
from respraft.server.commands.standalone import standalone_table
from respraft.server.commands.table import COMMANDS
from respraft.server.keyspace_service import KeyspaceService
from tests.simulation.node import SimulatedNode
from tests.simulation.process import SimulatedLoop
from tests.simulation.proxied.streams import End, Process
from tests.simulation.room import Timer
from tests.support.jobs import StrictRunner

STANDALONE = standalone_table(COMMANDS)


class OrderedLoop(SimulatedLoop):
    """Has what a server needs of asyncio's loop. It runs the callbacks of `call_soon` in their order."""

    def __init__(self, node: SimulatedNode) -> None:
        super().__init__(node)
        self.time = node.clock.monotonic_s
        self._ready: list[Timer] = []

    def call_soon(self, callback: Callable[..., None], /, *arguments: Any) -> Timer:
        if not self._ready:
            super().call_soon(self._pass)
        self._ready.append(Timer(callback, arguments))
        return self._ready[-1]

    def call_later(self, delay: float, callback: Callable[..., None], /, *arguments: Any) -> Timer:
        timer = Timer(callback, arguments)
        super().call_later(delay, timer.run)
        return timer

    def _pass(self) -> None:
        ready, self._ready = self._ready, []
        for each in ready:
            each.run()


class _Consensus:
    """Stands in for `ConsensusNode`."""

    def __init__(self, node: SimulatedNode, config: Config, driver: Driver) -> None:
        self.node_id, self.cluster_id = node.id, config.cluster.id
        self.config, self.driver = config, driver
        self.replica, self.machine, self.log_store = node.replica, node.machine, node.log
        self.network = SimpleNamespace(status=dict)
        self.states = SimpleNamespace(when_flushed=lambda _done: None)
        self.certificates = None
        self.trust = SimpleNamespace(members_with_password=frozenset)  # Only a bus message would change that.
        self.callers = Callers(node.clock.monotonic_s)

    def origin(self) -> int:
        return self.replica.membership.origin

    def notify(self, _to: int, _data: bytes) -> None:
        """Lose a bus message."""

    def attach(self, give: Callable[..., None], _effects: object) -> None:
        self.give = give

    def fail_of_storage(self) -> None:
        raise NotImplementedError


class ServingNode(SimulatedNode):
    loop_type = OrderedLoop

    server: server.Server
    sockets: list[End]
    """Those that this life has accepted."""

    def configure_clients(self, **settings: Any) -> None:
        self._config = replace(self._config, client=replace(self._config.client, **settings))

    def use_automatic_timers(self) -> None:
        self._config = replace(self._config, automatic_timers=True)

    def process(self) -> Process:
        """Return what runs callbacks in the present life."""
        life = self.lives
        return lambda callback: self.lives == life and self.give(callback)

    def accept(self, end: End) -> None:
        """Take a connection. The kernel does so even while the process is paused."""
        self.sockets = [*(each for each in self.sockets if not each.is_closing()), end]
        self.give(lambda: end.open(self.server.clients.accept()))

    def stop_in_order(self) -> None:
        """Do to the clients what SIGTERM does, and end soon."""
        self.replica.readiness.draining = True
        self._ports.close_blocked()
        for client in self.server.clients:  # `ConnectionRegistry.drain` needs a real event loop.
            client.hand_over()
            client.finish()
        self._loop.call_later(self.rng.random() / 5, lambda: self.die("after its drain", killed=True))

    def die(self, why: str, *, killed: bool = False) -> None:
        for end in self.sockets:
            if killed:
                end.kill()
            else:
                end.vanish(lambda: self.up)
        super().die(why, killed=killed)

    def _drive(self) -> Driver:
        driver = super()._drive()
        self.sockets = []
        self._consensus = _Consensus(self, self._config, driver)
        with patch.object(asyncio, "get_running_loop", lambda: self._loop):
            running, guard = services.Services(self._consensus), ClusterGuard(self._consensus)
            self.server, self._ports, listed = assembly.serving(running, guard, COMMANDS, STANDALONE)
            running.add([KeyspaceService(self.server, self.machine), *listed])
            running.start()
        return driver

    def _report(self, effects: Sequence[KeyEffect], missed: bool) -> None:
        if missed:
            self.server.effects.on_effects_missed()
        if effects:
            self.server.effects.on_effects(effects)

    def _deliver(self, answers: Iterable[Answer]) -> None:
        """The simulator's own clients, such as its operator, bypass the server."""
        answers = list(answers)
        self._consensus.give([each for each in answers if hasattr(each.client, "answer")])
        super()._deliver([each for each in answers if not hasattr(each.client, "answer")])


@contextmanager
def without_a_host() -> Iterator[None]:
    """Keep servers from the real clock and host, and let an exception in an answer fail the run."""

    def fail(*_arguments: object) -> None:
        raise  # noqa: PLE0704 (called while an exception is handled)

    with (
        patch.object(server, "Scheduler", partial(server.Scheduler, clock_s=float)),
        patch.object(gateway, "BlockedClients", partial(gateway.BlockedClients, clock_s=float)),
        patch.object(services, "host_bytes", int),
        patch.object(services, "Runner", StrictRunner),
        patch.object(SwitchMasterEvents, "start", lambda _self: None),
        patch.object(replies._log, "exception", fail),
    ):
        yield
