"""Cause faults in real clusters, and write a report: `python -m tests.chaos --minutes 60`.

A run consists of rounds. Each has a cluster of its own, and a seed that draws the cluster and the faults. The
seed does not repeat what happens between real processes. So if something is wrong, the logs are kept.
"""

import argparse
import itertools
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from benchmarks.machine import end_servers_on_sigterm, examine
from tests.chaos import groups, report
from tests.chaos.faults import FAULTS, OF_PACKETS
from tests.chaos.firewall import Firewall, Unavailable
from tests.chaos.results import RATE_MIN, Round, rate
from tests.chaos.round import run
from tests.chaos.world import Plan

Scenario = Callable[[int, Path, float, Plan], Round]

ROUND_S: Final = 120.0
"""Faults of a round last for this time. It limits what the checks at its end must look at."""
ROUND_S_MIN: Final = 20.0
GROUPS: Final = "groups"
"""In `--only`, selects the rounds of a sharded cluster. They have faults of their own."""
GROUPS_EVERY: Final = 5
"""Beside other faults, one seed in so many has such a round too. It takes that part of the time at most."""
SLOTS: Final = 600
"""Points of each curve in the report."""


def main() -> int:
    """Return 1 if anything was wrong, or if there were too few operations to tell."""
    names = sorted({fault.__name__ for fault in FAULTS} | {GROUPS})
    parser = argparse.ArgumentParser(prog="python -m tests.chaos", description=__doc__)
    parser.add_argument("--minutes", type=float, default=1.0, help="length of the whole run")
    parser.add_argument("--seed", type=int, default=0, help="seed of the first round; later ones add 1")
    parser.add_argument("--only", default=",".join(names), help="faults or groups, with commas. Default: all")
    parser.add_argument("--clients", type=int, help="clients with plain commands. Default: the seed decides")
    parser.add_argument("--think-ms", type=float, help="longest pause of a client. Default: the seed decides")
    parser.add_argument("--election-ms", type=int, default=500, help="election timeout. Default: %(default)s")
    parser.add_argument("--delay-ms", type=float, default=0.0, help="of all links, in each direction")
    parser.add_argument("--older", type=Path, help="sources of the last release, from which nodes upgrade")
    parser.add_argument(
        "--earlier-jobs",
        type=int,
        default=0,
        help="jobs of 5 kB that pass through a queue before each round",
    )
    parser.add_argument("--report", type=Path, default=Path("build/chaos.html"), help="file for the report")
    parser.add_argument("--dir", type=Path, default=Path(tempfile.gettempdir()), help="directory for data")
    options = parser.parse_args()
    if unknown := set(options.only.split(",")) - set(names):
        parser.error(f"there is no fault {', '.join(unknown)}. There are: {', '.join(names)}")
    if options.older and options.only == GROUPS:
        parser.error(f"--older does not work with --only {GROUPS}")
    firewall = _firewall()
    if firewall is None and set(options.only.split(",")) <= {fault.__name__ for fault in OF_PACKETS}:
        parser.error("this host can cause none of these faults")
    end_servers_on_sigterm()
    plan = Plan(
        only=frozenset(options.only.split(",")),
        clients=options.clients,
        think_s=options.think_ms and options.think_ms / 1000,
        election_s=options.election_ms / 1000,
        older=options.older and options.older.resolve(),
        earlier_jobs=options.earlier_jobs,
        slot_s=max(1.0, 60 * options.minutes / SLOTS),
        firewall=firewall,
        delay_s=options.delay_ms / 1000,
    )
    arguments = [
        f"--{name.replace('_', '-')} {value}"
        for name, value in vars(options).items()
        if value != parser.get_default(name) and name not in ("report", "dir")
    ]
    about = report.About.now(arguments, examine(options.dir), plan.slot_s)
    ending_s = time.monotonic() + 60 * options.minutes
    rounds: list[Round] = []
    is_tested = False
    for seed, scenario in _scenarios(options.seed, plan):
        left_s = ending_s - time.monotonic()
        if left_s < ROUND_S_MIN and is_tested:
            break
        if scenario is groups.run and plan.only != {GROUPS}:
            left_s /= GROUPS_EVERY
        else:
            is_tested, left_s = True, max(left_s, min(ROUND_S_MIN, 60 * options.minutes))
        rounds.append(_round(scenario, seed, min(left_s, ROUND_S), plan, options.dir))
        # The report is complete after each round, so that a run may be stopped at any time.
        options.report.parent.mkdir(parents=True, exist_ok=True)
        options.report.write_text(report.page(rounds, about), encoding="utf-8")
    print(f"{report.verdict(rounds)}\nReport: {options.report}")
    return int(rate(rounds) < RATE_MIN or any(each.anomalies for each in rounds))


def _scenarios(first: int, plan: Plan) -> Iterator[tuple[int, Scenario]]:
    """Yield the seed of each round, and what runs it."""
    for seed in itertools.count(first):
        if plan.only == {GROUPS}:
            yield seed, groups.run
            continue
        if GROUPS in plan.only and plan.older is None and seed % GROUPS_EVERY == 0:
            yield seed, groups.run
        yield seed, run


def _firewall() -> Firewall | None:
    try:
        return Firewall()
    except Unavailable as error:
        print(f"Without the faults {', '.join(fault.__name__ for fault in OF_PACKETS)}: {error}.", flush=True)
        return None


def _round(scenario: Scenario, seed: int, seconds: float, plan: Plan, parent: Path) -> Round:
    """Run one round. Keep its files if something was wrong."""
    directory = Path(tempfile.mkdtemp(prefix=f"respraft-chaos-{seed}-", dir=parent))
    result = scenario(seed, directory, seconds, plan)
    for text in result.anomalies:
        print(f"  ANOMALY {text}")
    for text in result.late:
        print(f"  late: {text}")
    if result.anomalies or result.late:
        print(f"  logs in {directory}", flush=True)
    else:
        shutil.rmtree(directory)
    return result


if __name__ == "__main__":
    sys.exit(main())
