"""Turns, and the limit for commands in flight."""

from collections.abc import Callable, Iterator

from respraft.runtime.scheduler import IN_FLIGHT_COMMANDS_MAX, LongWork, Scheduler


def test_writes_that_wait_for_a_long_write_do_not_stop_the_turns() -> None:
    soon: list[Callable[[], None]] = []
    scheduler, done = Scheduler(soon.append), []

    def work() -> Iterator[int]:
        done.append(True)
        yield 1

    scheduler.submitted(IN_FLIGHT_COMMANDS_MAX)
    LongWork(scheduler).add(work())
    soon.pop()()
    assert (done, soon) == ([], [])
    scheduler.limit_in_flight(is_limited=False)
    soon.pop()()
    assert done
    assert scheduler.free
