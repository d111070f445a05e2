"""Founds the cluster of a new node, and keeps looking for a second cluster while the node runs."""

from respraft.bootstrap.guard import ClusterGuard
from respraft.daemon.lifecycle import Lifecycle
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.storage.interface import StartRefused


class Founding(Service):
    name = "search for other clusters"

    def __init__(self, guard: ClusterGuard, lifecycle: Lifecycle) -> None:
        self._guard = guard
        self._lifecycle = lifecycle

    def start(self, jobs: Jobs) -> None:
        self._guard.found_if_new()
        jobs.run(self._watch)

    async def _watch(self) -> None:
        try:
            await self._guard.watch(self._lifecycle.start_again)
        except StartRefused as error:
            self._lifecycle.refuse(error)
