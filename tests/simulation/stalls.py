"""Disks that hang or are slow, and the probes that notice it.

Only runs with `Faults.stalls` have probes and health reports. A hang on the event loop is a pause.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from respraft.node.disk_probe import PAUSE_S
from respraft.replica.health import LOG, STATE

if TYPE_CHECKING:
    from tests.simulation.node import SimulatedNode

PARTS: Final = ((LOG,), (STATE,), (LOG, STATE))
"""What can hang."""


class Hangs:
    """The condition of the disks of one host. It outlasts the lives of the node."""

    def __init__(self, node: SimulatedNode) -> None:
        self.extra_us = 0
        """Each write to the log's disk takes so much longer."""
        self._node = node
        self._waiting: dict[str, list[Callable[[], None]]] = {}  # For each part that hangs.

    def has(self, part: str) -> bool:
        """Tell whether this part hangs."""
        return part in self._waiting

    def begin(self, parts: tuple[str, ...]) -> None:
        """Let these parts hang until `end`."""
        self._node.say(f"has a disk that hangs: {parts}")
        for part in parts:
            self._waiting.setdefault(part, [])

    def end(self) -> None:
        """Let the disks work at their usual speed."""
        waiting, self._waiting, self.extra_us = self._waiting, {}, 0
        for part, actions in waiting.items():
            self._node.say(f"can write its {part} again")
            for action in actions:
                action()

    def passing(self, part: str, action: Callable[[], None]) -> None:
        """Complete an operation of the disk now, or when the hang ends."""
        if part in self._waiting:
            self._waiting[part].append(action)
        else:
            action()

    def start_probes(self) -> None:
        """Do what `node/disk_probe.py` does, until the present life ends."""
        for part in (LOG, STATE):
            self._pause(part, self._node.lives)

    def _pause(self, part: str, life: int) -> None:
        self._node.world.schedule.after(PAUSE_S * 1e6, partial(self._probe, part, life))

    def _probe(self, part: str, life: int) -> None:
        node = self._node
        if node.up and node.lives == life:
            node.give(partial(node.replica.health.probe_began, part))
            took_us = node.world.faults.write_us + self.extra_us
            node.world.schedule.after(
                took_us, lambda: self.passing(part, lambda: self._end(part, life, took_us))
            )

    def _end(self, part: str, life: int, took_us: int) -> None:
        node = self._node
        if node.up and node.lives == life:
            node.give(partial(node.replica.health.probe_ended, part, took_us))
            self._pause(part, life)
