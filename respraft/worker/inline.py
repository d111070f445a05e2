"""Workers without a process, for tests, the simulator and the replay of an archive: a job runs at once."""

import math
from collections.abc import Callable, Mapping, Sequence

from respraft.storage.state_batches import Step
from respraft.storage.state_interface import END, StateStore
from respraft.storage.state_memory import MemoryStateStore
from respraft.worker.interface import Task, TaskState, Workers


class InlineWorkers(Workers):
    """A job runs on a copy in memory."""

    def start_write[Result](self, store: StateStore, job: Callable[[StateStore], Result]) -> Task[Result]:
        copy = _Copy(store)
        return _Done(job(copy), store, copy)

    def start_read[Result](
        self, store: StateStore, job: Callable[[StateStore], Result], buffered: Callable[[], Step]
    ) -> Task[Result]:
        copy = _Copy(store)
        copy.write_down(buffered())
        return _Done(job(copy), store, copy)


class InPlaceWorkers(InlineWorkers):
    """A write runs on the store itself. So its verdict must be known to be KEEP."""

    def start_write[Result](self, store: StateStore, job: Callable[[StateStore], Result]) -> Task[Result]:
        return _Done(job(store), store, None)


class _Copy(MemoryStateStore):
    """Remembers its last write."""

    def __init__(self, store: StateStore) -> None:
        super().__init__()
        self.write(dict(store.begin_scan().result()), [(b"", END)])

    def write(self, puts: Mapping[bytes, bytes | None], cleared: Sequence[tuple[bytes, bytes]] = ()) -> None:
        super().write(puts, cleared)
        self.puts, self.cleared = puts, cleared


class _Done[Result]:
    state = TaskState.DONE
    busy_ms = math.inf

    def __init__(self, result: Result, store: StateStore, copy: _Copy | None) -> None:
        self._result = result
        self._store = store
        self._copy = copy

    def result(self) -> Result:
        return self._result

    def install(self) -> None:
        if self._copy is None:
            return
        keys, values = list(self._copy.puts), list(self._copy.puts.values())
        size = sum(map(len, keys)) + sum(map(len, filter(None, values)))
        self._store.write_down(Step(iter([(keys, values)]), self._copy.cleared, len(keys), size))

    def close(self) -> None:
        """Do nothing: there is no process and no file."""
