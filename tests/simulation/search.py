"""How tests run seeds. Any change of timing gives a seed another course, so no test counts on one.

A test names what must happen, and seeds run until it has. Each of them must pass all checks.
"""

import faulthandler
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from tests.simulation.simulation import Result

SEEDS_MAX: Final = 300
"""Far more than any search needs. It only ends the search for something that cannot happen any more."""


def passed(result: Result) -> Result:
    """Return the result of a run that has passed all checks."""
    why = f"seed {result.seed}{result.options}: {result.failure or result.undecided}"
    assert result.passed, "\n".join([why, *result.last_events[-30:]])
    return result


def totals(result: Result) -> dict[str, int]:
    """Return the counts that every kind of run has."""
    names = ("commands", "entries", "terms", "lives", "installs", "changes")
    return {name: getattr(result, name) for name in names}


def run_until[Name](
    wanted: Mapping[Name, int] | Iterable[Name],
    run: Callable[[int], Result],
    seen: Callable[[Result], Mapping[Name, int] | Iterable[Name]] = totals,
    *,
    least: int = 1,
    noted: Iterable[int] = (),
) -> None:
    """Run seeds until all that is wanted has happened. If too little happens, checkers cannot find errors.

    Args:
        wanted: What must happen, perhaps with how often.
        run: Runs one seed.
        seen: Returns what has happened in a run.
        least: So many seeds run in any case.
        noted: Seeds to try first, because they have shown rare things. Stale ones only cost time.
    """
    missing = Counter(wanted)
    for count, seed in enumerate(dict.fromkeys([*noted, *range(SEEDS_MAX)]), start=1):
        missing -= Counter(seen(passed(run(seed))))
        if not missing and count >= least:
            return
        if count > least:
            faulthandler.cancel_dump_traceback_later()  # A long search is not hung: it has its bound.
    raise AssertionError(f"this has not happened in {SEEDS_MAX} seeds: {dict(missing)}")
