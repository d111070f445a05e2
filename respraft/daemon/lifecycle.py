"""Decides when and how the process of a node ends: at SIGTERM, SIGINT or SHUTDOWN, or to start again.

A stop transfers leadership, turns unready, serves for `node.drain_ms`, saves for Redis if this is a single
node, accepts no new clients, and answers the commands that have arrived. The services stop after that.
"""

import asyncio
import contextlib
import logging
import signal
from typing import Any, Final

from respraft.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_WRONG
from respraft.node.node import ConsensusNode
from respraft.runtime.jobs import Tasks
from respraft.server.ports import DRAIN_S, ClientPorts
from respraft.services.saving.last_save import LastSave
from respraft.signals import STOP_SIGNALS, end_start, exit_at_once

LAST_JOBS_S: Final = 2.0
"""After `node.drain_ms`, how long consumers can still report the jobs that they have taken."""

AGAIN: Final = -1
"""In place of an exit status: the process starts again."""

_log: Final = logging.getLogger("respraft.server")


class Lifecycle:
    def __init__(self, node: ConsensusNode[Any]) -> None:
        """Take the signals from now on."""
        self.statuses: Final[set[int]] = set()
        """The highest one is the exit status."""
        self._node = node
        self._stop = asyncio.Event()
        self._saves: bool | None = False  # SHUTDOWN has saved before it stops the node.
        for number in STOP_SIGNALS:
            asyncio.get_running_loop().add_signal_handler(number, self._signalled, number.name)

    def end(self, status: int = EXIT_OK) -> None:
        self._node.is_stopping = True
        self.statuses.add(status)
        self._stop.set()

    def start_again(self) -> None:
        self.end(AGAIN)

    def refuse(self, error: Exception) -> None:
        """End a node that should not have started."""
        _log.critical("%s", error)
        self.end(EXIT_WRONG)

    async def serve(self, ports: ClientPorts, last_save: LastSave) -> None:
        """Return when the node is to stop, and its clients have gone."""
        node, statuses = self._node, self.statuses
        asyncio.get_running_loop().add_signal_handler(signal.SIGINT, self._interrupted, last_save)
        await self._stop.wait()
        _log.info("stopping")
        self._stop.clear()
        await node.hand_over()
        node.replica.readiness.draining = True
        if node.config.node.drain_ms and statuses == {EXIT_OK} and not last_save.has_begun:
            await self._serve_on(ports, node.config.node.drain_ms / 1000)
            await node.hand_over()  # It may have been elected meanwhile.
        if (statuses == {EXIT_OK} or last_save.has_begun) and not await last_save.finish(saves=self._saves):
            statuses.add(EXIT_FAILED)
        await ports.drain(DRAIN_S)

    def finish(self) -> int:
        """Return the exit status of a node that has stopped. After AGAIN, a signal ends the new start."""
        if (status := max(self.statuses)) == AGAIN:
            for number in STOP_SIGNALS:
                asyncio.get_running_loop().remove_signal_handler(number)
                signal.signal(number, end_start)
        return status

    async def _serve_on(self, ports: ClientPorts, seconds: float) -> None:
        """Serve while load balancers take this node out, and then while consumers finish their jobs."""
        _log.info("serving clients for another %g s (node.drain_ms). A second SIGTERM ends that", seconds)
        redirection = Tasks().spawn(_redirect(ports, seconds / 2))
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._stop.wait(), seconds)
        redirection.cancel()
        ports.close_blocked()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._stop.wait(), min(seconds, LAST_JOBS_S))

    def _interrupted(self, last_save: LastSave) -> None:
        if last_save.has_begun:
            exit_at_once(EXIT_FAILED)  # As in Redis, another Ctrl-C ends the save.
        self._signalled(signal.SIGINT.name)

    def _signalled(self, name: str) -> None:
        self._saves = self._node.config.redis.saves_on.get(name)
        self.end()


async def _redirect(ports: ClientPorts, latest_s: float) -> None:
    await ports.await_agreement(latest_s)
    ports.redirect_clients()
