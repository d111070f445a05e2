"""Coroutines on the schedule, without an event loop."""

from collections.abc import Callable, Coroutine, Generator
from typing import Any, TypeAlias

from tests.simulation.clock import Schedule

Resume: TypeAlias = Callable[[Any], None]


class Until:
    """Await this to suspend a task. `begin` gets the function that resumes it with a result.

    Only the first result counts. So a reply and its timeout may both come.
    """

    def __init__(self, begin: Callable[[Resume], object]) -> None:
        self.begin = begin

    def __await__(self) -> Generator[Until, Any, Any]:
        return (yield self)


def spawn(work: Coroutine[Any, Any, None], call_soon: Callable[[Callable[[], None]], object]) -> None:
    """Run `work` up to its first await. `call_soon` runs each further step, unless its node has died."""

    def step(result: Any) -> None:
        try:
            until = work.send(result)
        except StopIteration:
            return
        assert isinstance(until, Until), f"{work} awaits {until!r}, which needs an event loop"
        is_resumed = False

        def resume(result: Any) -> None:
            nonlocal is_resumed
            if not is_resumed:
                is_resumed = True
                call_soon(lambda: step(result))

        until.begin(resume)

    step(None)


def sleep(schedule: Schedule, delay_us: float) -> Until:
    """Let virtual time pass."""
    return Until(lambda resume: schedule.after(delay_us, lambda: resume(None)))
