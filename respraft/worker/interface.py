"""How a node gives a job to a worker. A job is a function of a state store: workers know no commands."""

import enum
from collections.abc import Callable
from typing import NoReturn, Protocol

from respraft.storage.state_batches import Step
from respraft.storage.state_interface import StateStore


class TaskState(enum.Enum):
    PREPARING = enum.auto()
    """The copy of the state is being made."""
    RUNNING = enum.auto()
    DONE = enum.auto()
    OUT_OF_MEMORY = enum.auto()
    DIED = enum.auto()
    """The worker was killed or could not start, or the job has raised an exception."""


class Task[Result](Protocol):
    """One job in one worker. No method waits for the worker."""

    @property
    def state(self) -> TaskState:
        """Return how far the job is. The last three states are final."""
        ...

    @property
    def busy_ms(self) -> float:
        """Return for how long the worker has computed or slept. Ask at least in each tick.

        As for the watchdog, pauses and waits for the disk or a processor do not count. Infinity: all counts.
        """
        ...

    def result(self) -> Result:
        """Return what the job has returned. The state is DONE."""
        ...

    def install(self) -> None:
        """Make the job's changes in the node's store, atomically and durably. The state is DONE.

        Raises:
            StorageFailed: The node must stop.
        """
        ...

    def close(self) -> None:
        """End the worker if it still runs, and delete its files. Call this once for each task."""
        ...


class Refused:
    """A read for which there is no room."""

    state = TaskState.OUT_OF_MEMORY
    busy_ms = 0.0

    def result(self) -> NoReturn:
        raise AssertionError("the state is DONE")

    def install(self) -> NoReturn:
        raise AssertionError("the state is DONE")

    def close(self) -> None:
        """Do nothing: there is no process and no file."""


class Workers(Protocol):
    """Starts tasks. Jobs and their results can be pickled.

    A job gets a copy of `store` with all changes that were begun before the call, and no later ones.
    """

    def start_write[Result](self, store: StateStore, job: Callable[[StateStore], Result]) -> Task[Result]:
        """Start a job that ends with one `write_down`, which `Task.install` repeats. It waits for no read.

        One such task exists at a time. No row of `store` changes until it is installed or closed.
        """
        ...

    def start_read[Result](
        self, store: StateStore, job: Callable[[StateStore], Result], buffered: Callable[[], Step]
    ) -> Task[Result]:
        """Start a job whose changes are dropped. It may wait for other tasks.

        Args:
            store: The node's.
            job: Runs on the copy.
            buffered: Returns the changes that `store` does not have yet, which the copy gets first. It is
                called once, on any thread.
        """
        ...

    def cpu_s(self) -> tuple[float, float]:
        """Return the user and the system time of ended workers that `RUSAGE_CHILDREN` does not have."""
        return 0.0, 0.0
