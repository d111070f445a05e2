"""`make explore`: search all scenes, with bounds as large as time and memory allow.

The scenes of quorums come first. They are finite, and may take half of the time. The scenes of orders share
the rest: each repeats its search with a growing budget until one is cut off.
"""

import argparse
import gc
import multiprocessing
import random
import resource
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from fnmatch import fnmatch
from functools import partial
from multiprocessing.connection import wait
from typing import Final, NamedTuple, TypeAlias

from tests.explore.order_scenes import ORDER_SCENES
from tests.explore.orders import OrderSearch
from tests.explore.outcome import Fault, Limit, Outcome
from tests.explore.quorum_scenes import QUORUM_SCENES
from tests.explore.quorums import check_cases
from tests.explore.stages import Stages

STATES_PER_LOOK: Final = 32
"""Between two looks at time and memory."""
SEARCHING_SHARE: Final = 0.95
"""Of a scene's time. It takes the rest to free its states."""

Searches: TypeAlias = Iterator[tuple[str, Callable[[Limit], Outcome]]]
"""The bounds of each search of a scene, and what runs it."""


class Allowance(NamedTuple):
    """What the process of one scene may use."""

    end: float  # On the monotonic clock.
    memory_bytes: float

    def is_out_of_memory(self) -> bool:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 >= self.memory_bytes

    def is_used_up(self, states: int) -> bool:
        if states % STATES_PER_LOOK or not states:
            return False
        return time.monotonic() >= self.end or self.is_out_of_memory()


def _quorum_searches(name: str, seed: int) -> Searches:
    stages = Stages(QUORUM_SCENES[name])
    cases = stages.cases()
    random.Random(seed).shuffle(cases)  # A search that is cut off has then tried all kinds.
    yield f"cases={len(cases)} seed={seed}", partial(check_cases, stages, cases, seed=seed)


def _order_searches(name: str) -> Searches:
    scene = ORDER_SCENES[name]
    gc.disable()  # The states have no cycles, and the collector would visit millions of them.
    for bounds in scene.growing_bounds():
        yield str(bounds), OrderSearch(scene, bounds).run


def _explore(name: str, allowance: Allowance, seed: int) -> None:
    """Print a line for each search of a scene. A fault ends the process with status 1."""
    for bounds, search in _quorum_searches(name, seed) if name in QUORUM_SCENES else _order_searches(name):
        began = time.monotonic()
        try:
            states, is_complete = search(allowance.is_used_up)
        except Fault as fault:
            print(f"{name} [{bounds}]: FAULT: {fault}", flush=True)
            sys.exit(1)
        limit = "memory" if allowance.is_out_of_memory() else "time"
        end = "complete" if is_complete else f"cut off by {limit}"
        print(f"{name} [{bounds}]: {states:,} states, {end}, {time.monotonic() - began:.0f} s", flush=True)
        if not is_complete:
            return


def _explore_all(names: Sequence[str], end: float, options: argparse.Namespace) -> list[str]:
    """Give each scene a process, and an equal share of the time that is left. Return those that fail."""
    processes = []
    jobs = min(options.jobs, len(names))
    for place, name in enumerate(names):
        while len(running := multiprocessing.active_children()) >= jobs:
            wait([each.sentinel for each in running])
        now, turns_left = time.monotonic(), len(names[place::jobs])
        allowance = Allowance(now + SEARCHING_SHARE * (end - now) / turns_left, options.gb * 1e9 / jobs)
        process = multiprocessing.get_context("fork").Process(
            target=_explore, args=(name, allowance, options.seed), name=name, daemon=True
        )
        process.start()
        processes.append(process)
    for process in processes:
        process.join()
    return [process.name for process in processes if process.exitcode]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.explore", description=__doc__)
    parser.add_argument("--minutes", type=float, default=1, help="for all scenes together")
    parser.add_argument("--jobs", type=int, default=1, help="scenes at a time")
    parser.add_argument("--gb", type=float, default=4.5, help="memory for all jobs together")
    parser.add_argument("--only", default="*", help="names or patterns of scenes, such as transfer,3-move*")
    parser.add_argument("--seed", type=int, default=0, help="for the timeouts in the scenes of quorums")
    options = parser.parse_args()
    if min(options.minutes, options.jobs, options.gb) <= 0:
        parser.error("--minutes, --jobs and --gb must be above 0")
    names, chosen = [*QUORUM_SCENES, *ORDER_SCENES], set()
    for pattern in options.only.split(","):
        if not (matches := {name for name in names if fnmatch(name, pattern)}):
            parser.error(f"no scene matches {pattern!r}. The scenes are: {', '.join(names)}")
        chosen |= matches
    quorums = [name for name in QUORUM_SCENES if name in chosen]
    orders = [name for name in ORDER_SCENES if name in chosen]

    began, seconds = time.monotonic(), 60 * options.minutes
    failed = _explore_all(quorums, began + (seconds / 2 if orders else seconds), options)
    failed += _explore_all(orders, began + seconds, options)
    verdict = f"FAILED: {', '.join(failed)}" if failed else "no fault"
    print(f"{len(chosen)} scenes in {time.monotonic() - began:.0f} s: {verdict}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
