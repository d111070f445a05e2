"""The machine of a node: what outlasts a process, besides the log and the state."""

from collections.abc import Callable
from typing import Any

from tests.simulation.restores.store import Store


class Machine:
    def __init__(self, name: str) -> None:
        self.name = name
        self.boots = 0
        self.host = "first"
        """Its host name. That of a clone may be the same."""
        self.trusted_us = 0
        """When the operator has last answered that it may delete the files of other hosts."""
        self.memory = Store()
        """The other files of the data directory."""
        self.has_mount = True
        self.root_disk = Store()
        """What lies under the mount point."""


class Mount:
    """Behaves as the `Store` that a machine has at its mount point now."""

    def __init__(self, machine: Machine, store: Store, on_use: Callable[[], None]) -> None:
        self._machine, self._store, self._on_use = machine, store, on_use

    def __getattr__(self, name: str) -> Any:
        self._on_use()
        return getattr(self._store if self._machine.has_mount else self._machine.root_disk, name)
