"""Background work in a simulation, where an exception must fail the run."""

from respraft.runtime.jobs import Runner


class StrictRunner(Runner):
    def _note(self, _job, error):
        raise error


class SpawnedJobs:
    """Stands in for `Jobs` where a simulation runs coroutines without asyncio."""

    def __init__(self, spawn):
        self._spawn = spawn

    def run(self, work):
        self._spawn(work())
