"""Find commands whose charge is too low for their processor time. The modules must be compiled."""

import argparse
import gc
import sys
import tempfile
import time
from functools import partial
from itertools import groupby
from pathlib import Path

from tests.costly import data, pauses, scripts
from tests.costly.calls import is_chosen
from tests.costly.search import TIMES_MEDIAN_MAX, UNITS_MAX, ProcessorTime, Result, Search, median

TYPICAL = ("get", "set", "hget", "hset", "lpush", "sadd", "zadd", "zscore", "del", "expire", "xadd")
"""With --only, these commands give the median."""


def search(options: argparse.Namespace) -> bool:
    """Print what costs too much, and the longest pauses. Return whether all is well."""
    with tempfile.TemporaryDirectory() as directory:
        found = Search(Path(directory), ProcessorTime(), options.elements, data.ALL_SHAPES)
        gc.freeze()  # As a node does.
        measured = found.results(
            options.seed, options.share, lambda name: name in TYPICAL or is_chosen(options.only, name)
        )
        results: list[Result] = []
        for name, calls in groupby(measured, lambda result: result.name):
            results += calls
            print(f"{name}: {len(results)} calls after {time.process_time():.0f} s", flush=True)
        costly = found.too_costly(results, options.times)
        found.close()
    middle = median(results)
    worst = {result.name: result for result in reversed(costly)}
    print(f"{len(results)} calls. The median is {middle:.1f} us for a unit.")
    print(f"Above {options.times} times the median, and the seconds of a first try with such calls:")
    for each in costly:
        if worst[each.name] is each:
            print(f"{each.cost / middle:6.1f} {each.cost * UNITS_MAX / 1e6:5.2f} s  {each.shape:10} {each}")
    first = max(results, key=lambda result: result.first)
    print(f"The longest single call has taken {first.first / 1e6:.2f} s on {first.shape} keys: {first}")
    if found.untried:
        print("No call has succeeded with:", ", ".join(found.untried))
    return not found.untried and all(each.cost <= TIMES_MEDIAN_MAX * middle for each in costly)


def main() -> int:
    """Return 1 if something takes too long."""
    parser = argparse.ArgumentParser(prog="python -m tests.costly", description=__doc__)
    parser.add_argument(
        "--only", default="", help="commands and lines with this text, or several with commas"
    )
    parser.add_argument("--part", choices=["search", "scripts", *pauses.PARTS], help="run only this part")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--share", type=float, default=2, help="calls for each option, key and shape")
    parser.add_argument("--elements", type=int, default=10_000, help="of a large collection")
    parser.add_argument(
        "--times", type=float, default=TIMES_MEDIAN_MAX, help="list what costs so many medians"
    )
    options = parser.parse_args()
    parts = {"search": partial(search, options), "scripts": partial(scripts.measure_all, options.only)}
    parts |= {name: partial(pauses.measure_all, name, options.only) for name in pauses.PARTS}
    failed = [name for name, run in parts.items() if options.part in (None, name) and not run()]
    return int(bool(failed))


sys.exit(main())
