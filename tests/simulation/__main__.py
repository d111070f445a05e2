"""Run the simulator: `python -m tests.simulation --seeds 1000`, or `--seed 8123` to repeat one run."""

import argparse
import json
import logging
import multiprocessing
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ProcessPoolExecutor
from itertools import repeat
from pathlib import Path
from typing import Final

from tests.conformance.simulation import RecordedSimulation
from tests.simulation.bad_entries import BadEntrySimulation
from tests.simulation.belonging.run import BelongingSimulation
from tests.simulation.full_disks import FullDiskSimulation
from tests.simulation.library.run import LibrarySimulation
from tests.simulation.move_faults import CRASHES
from tests.simulation.mutations import MUTATIONS, SEEDS_FILE
from tests.simulation.mutations_belonging import BELONGING_MUTATIONS
from tests.simulation.mutations_clock import CLOCK_MUTATIONS
from tests.simulation.mutations_commands import COMMAND_MUTATIONS
from tests.simulation.mutations_distance import DISTANCE_MUTATIONS
from tests.simulation.mutations_elections import ELECTION_MUTATIONS
from tests.simulation.mutations_full_disks import FULL_DISK_MUTATIONS
from tests.simulation.mutations_levels import LEVEL_MUTATIONS
from tests.simulation.mutations_library import LIBRARY_MUTATIONS
from tests.simulation.mutations_local import LOCAL_MUTATIONS
from tests.simulation.mutations_long import LONG_MUTATIONS
from tests.simulation.mutations_procedures import PROCEDURE_MUTATIONS
from tests.simulation.mutations_proxied import PROXY_MUTATIONS
from tests.simulation.mutations_quorums import QUORUM_MUTATIONS
from tests.simulation.mutations_requests import REQUEST_MUTATIONS
from tests.simulation.mutations_restores import RESTORE_MUTATIONS
from tests.simulation.mutations_sharded import MOVE_MUTATIONS, SHARDED_MUTATIONS
from tests.simulation.mutations_states import STATE_MUTATIONS
from tests.simulation.mutations_suspects import SUSPECT_MUTATIONS
from tests.simulation.procedures import ProcedureSimulation
from tests.simulation.proxied.run import ProxiedSimulation
from tests.simulation.quorums.run import QuorumSimulation
from tests.simulation.restores.accidents import AccidentSimulation
from tests.simulation.restores.run import RestoreSimulation
from tests.simulation.sharded import MovingSimulation, ShardedSimulation
from tests.simulation.simulation import TICKS, Result, Run, Simulation, run_seed
from tests.simulation.stopped import StoppedSimulation

PROGRESS_S: Final = 0.5
EVENTS_OF_A_FAILURE: Final = 40
"""How many events are printed for each failed seed, if many seeds run. The printed command shows all of
them."""
FAILURES_SHOWN: Final = 3
ALL_MUTATIONS: Final = (
    *MUTATIONS,
    *STATE_MUTATIONS,
    *REQUEST_MUTATIONS,
    *COMMAND_MUTATIONS,
    *LOCAL_MUTATIONS,
    *LONG_MUTATIONS,
    *SUSPECT_MUTATIONS,
    *DISTANCE_MUTATIONS,
    *CLOCK_MUTATIONS,
    *ELECTION_MUTATIONS,
    *QUORUM_MUTATIONS,
    *SHARDED_MUTATIONS,
    *MOVE_MUTATIONS,
    *PROCEDURE_MUTATIONS,
    *BELONGING_MUTATIONS,
    *PROXY_MUTATIONS,
    *RESTORE_MUTATIONS,
    *FULL_DISK_MUTATIONS,
    *LIBRARY_MUTATIONS,
    *LEVEL_MUTATIONS,
)
KINDS: Final[dict[str, type[Run]]] = {
    "conformance": RecordedSimulation,
    "quorums": QuorumSimulation,
    "sharded": ShardedSimulation,
    "moves": MovingSimulation,
    "procedures": ProcedureSimulation,
    "belonging": BelongingSimulation,
    "proxied": ProxiedSimulation,
    "restores": RestoreSimulation,
    "accidents": AccidentSimulation,
    "full_disks": FullDiskSimulation,
    "library": LibrarySimulation,
    "bad_entries": BadEntrySimulation,
    "stopped": StoppedSimulation,
}
"""By their options."""
SHARDED_EVERY: Final = 10
"""Without an option, one in so many seeds also runs as a sharded cluster, with bad entries, with full
disks, with the library, and from old data."""


def main() -> int:
    """Return 1 if a seed failed, 2 if a seed was undecided, otherwise 0."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("--seed", type=int, help="run only this seed, and print its last events")
    parser.add_argument("--seeds", type=int, default=100, help="number of seeds to run")
    parser.add_argument("--first", type=int, default=0, help="first seed")
    parser.add_argument("--ticks", type=int, default=TICKS, help="duration of the faults, in ticks of 10 ms")
    parser.add_argument("--jobs", type=int, default=1, help="number of processes")
    parser.add_argument("--events", type=int, help="how many of the last events to print (0: all)")
    parser.add_argument("--mutations", action="store_true", help="print how many seeds find each mutation")
    parser.add_argument("--refresh-seeds", action="store_true", help="note a seed that finds each mutation")
    kinds = parser.add_mutually_exclusive_group()
    kinds.add_argument("--quorums", action="store_true", help="cut changes off, and run each quorum alone")
    kinds.add_argument("--sharded", action="store_true", help="run only sharded clusters")
    kinds.add_argument("--moves", action="store_true", help="run short seeds with faults in moves of slots")
    kinds.add_argument("--procedures", action="store_true", help="run `respraft shard` among lost groups")
    kinds.add_argument("--belonging", action="store_true", help="empty, copy and restore nodes under proxies")
    kinds.add_argument("--proxied", action="store_true", help="run applications behind `respraft proxy`")
    kinds.add_argument("--restores", action="store_true", help="run backups, archives and restores")
    kinds.add_argument("--accidents", action="store_true", help="of --restores, only clones and lost backups")
    kinds.add_argument("--full-disks", action="store_true", help="run transactions on nearly full disks")
    kinds.add_argument("--library", action="store_true", help="run typed state machines in mixed versions")
    kinds.add_argument("--bad-entries", action="store_true", help="add entries that hang or crash nodes")
    kinds.add_argument("--stopped", action="store_true", help="stop an old release whole, and start this one")
    kinds.add_argument(
        "--conformance", action="store_true", help="also compare each step of the core with a model of Raft"
    )
    arguments = parser.parse_args()
    kind = next((each for option, each in KINDS.items() if getattr(arguments, option)), Simulation)
    if arguments.refresh_seeds:
        return _refresh_seeds(arguments.jobs)
    if arguments.mutations:
        return _table(arguments.seeds, arguments.ticks, arguments.jobs)
    if arguments.seed is not None:
        return _one(arguments.seed, arguments.ticks, arguments.events, kind)
    seeds = range(arguments.first, arguments.first + arguments.seeds)
    verdicts = [_all(seeds, arguments.ticks, arguments.jobs, kind)]
    if kind is Simulation:
        print("with each quorum alone:")
        verdicts.append(_all(seeds, arguments.ticks, arguments.jobs, QuorumSimulation))
        for title, other in (
            ("sharded:", ShardedSimulation),
            ("with bad entries:", BadEntrySimulation),
            ("with full disks:", FullDiskSimulation),
            ("with the library:", LibrarySimulation),
            ("from old data:", StoppedSimulation),
        ):
            print(title)
            verdicts.append(_all(seeds[::SHARDED_EVERY], arguments.ticks, arguments.jobs, other))
    if kind is RestoreSimulation:
        print("with accidents:")
        verdicts.append(_all(seeds, arguments.ticks, arguments.jobs, AccidentSimulation))
    return max(verdicts)


def _all(seeds: range, ticks: int, jobs: int, kind: type[Run]) -> int:
    if jobs == 1:
        return _many(map(_run, seeds, repeat(ticks), repeat(kind)), len(seeds), ticks)
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("fork")) as pool:
        return _many(pool.map(_run, seeds, repeat(ticks), repeat(kind), chunksize=4), len(seeds), ticks)


def _run(seed: int, ticks: int, kind: type[Run]) -> Result:
    logging.disable()  # The nodes log the faults that the simulator causes.
    return run_seed(seed, ticks=ticks, kind=kind)


def _one(seed: int, ticks: int, events: int | None, kind: type[Run]) -> int:
    simulation = kind(seed, ticks=ticks, keep_trace=(events or None) if events is not None else 80)
    result = simulation.run()
    for line in result.last_events:
        print(line)
    print(simulation.settings())
    print(
        f"seed {seed}: {result.commands} commands, {result.entries} entries, {result.terms} leaders, "
        f"{result.lives} lives, {result.installs} installs, {result.changes} configurations; "
        f"trace {result.trace_digest}"
    )
    return _say_verdict(result, ticks)


def _many(results: Iterable[Result], count: int, ticks: int) -> int:
    worst = commands = entries = lives = installs = changes = long_writes = failed = undecided = 0
    moves: Counter[str] = Counter()
    procedures: Counter[str] = Counter()
    belonging: Counter[str] = Counter()
    quorums: Counter[str] = Counter()
    roles: Counter[str] = Counter()
    resumes: Counter[str] = Counter()
    proxied: Counter[str] = Counter()
    restores: Counter[str] = Counter()
    full_disks: Counter[str] = Counter()
    library: Counter[str] = Counter()
    suspects: Counter[str] = Counter()
    stopped: Counter[str] = Counter()
    crashes: Counter[object] = Counter()
    start_s = said_s = time.monotonic()
    for done, result in enumerate(results, start=1):
        if not result.passed:
            print(f"\r{'':60}\r", end="", file=sys.stderr, flush=True)
            if failed + undecided < FAILURES_SHOWN:
                print(*result.last_events[-EVENTS_OF_A_FAILURE:], sep="\n")
            worst = max(worst, _say_verdict(result, ticks))
            failed += bool(result.failure)
            undecided += not result.failure
        commands += result.commands
        entries += result.entries
        lives += result.lives
        installs += result.installs
        changes += result.changes
        long_writes += len(result.verdicts)
        suspects += result.suspects
        procedures += result.procedures
        belonging += result.belonging
        quorums += result.quorums
        roles += result.roles
        resumes += result.resumes
        proxied += result.proxied
        restores += result.restores
        full_disks += result.full_disks
        library += result.library
        stopped += result.stopped
        moves += result.moves
        crashes += result.move_crashes
        if time.monotonic() - said_s > PROGRESS_S or done == count:
            said_s = time.monotonic()
            bar = "#" * (30 * done // count)
            print(f"\r[{bar:30}] {done}/{count} seeds", end="", file=sys.stderr, flush=True)
    print(file=sys.stderr)
    print(
        f"{count} seeds in {time.monotonic() - start_s:.0f} s: {failed} failed, {undecided} undecided; "
        f"{commands} commands, {entries} entries, {lives} lives, {installs} installs, "
        f"{changes} configurations, {long_writes} long writes"
    )
    for title, counts in (
        ("resumed snapshots", resumes),
        ("suspect entries", suspects),
        ("procedures", procedures),
        ("clusters", belonging),
        ("members", quorums),
        ("roles", roles),
        ("proxies", proxied),
        ("backups", restores),
        ("on nearly full disks", full_disks),
        ("library", library),
        ("old data", stopped),
    ):
        if counts:
            print(f"{title}:", ", ".join(f"{count} {name}" for name, count in sorted(counts.items())))
    if moves:
        print(
            f"{moves['given']} moves of slots, {moves['cancelled']} cancelled; {crashes.total()} crashes at "
            f"their steps, of {len(crashes)} kinds out of {CRASHES}"
        )
    return worst


def _found(place: int, seeds: int, ticks: int) -> list[int]:
    return [result.seed for result in ALL_MUTATIONS[place].found(range(seeds), ticks=ticks)]


def _finding_seed(place: int) -> int | None:
    mutation = ALL_MUTATIONS[place]
    if mutation.rare:
        return mutation.noted
    logging.disable()
    result = mutation.hunt(ticks=TICKS)
    return None if result is None else result.seed


def _refresh_seeds(jobs: int) -> int:
    """Rewrite the file of seeds, except for rare mutations. Return 1 if a mutation is not found."""
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("fork")) as pool:
        found = list(pool.map(_finding_seed, range(len(ALL_MUTATIONS))))
    seeds = {}
    for mutation, seed in zip(ALL_MUTATIONS, found, strict=True):
        seeds[mutation.breaks] = mutation.noted if seed is None else seed
        if seed != mutation.noted:
            print(f"{mutation.breaks}: {'NOT FOUND' if seed is None else seed}")
    SEEDS_FILE.write_text(json.dumps(seeds, indent=2) + "\n", encoding="utf-8")
    return int(None in found)


def _table(seeds: int, ticks: int, jobs: int) -> int:
    """Print a table of all mutations. Return 1 if no seed finds one of them."""
    missed = 0
    print(f"| what is broken | found in, of {seeds} seeds | first by seed |\n|---|---|---|")
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("fork")) as pool:
        found = pool.map(_found, range(len(ALL_MUTATIONS)), repeat(seeds), repeat(ticks))
        for mutation, failed in zip(ALL_MUTATIONS, found, strict=True):
            missed += not failed
            print(f"| {mutation.breaks} | {len(failed)} | {failed[0] if failed else 'none'} |", flush=True)
    return int(missed > 0)


def _say_verdict(result: Result, ticks: int) -> int:
    if result.passed:
        return 0
    options = f"{result.options} --seed {result.seed} --ticks {ticks}"
    again = f"python -m tests.simulation{options}   (commit {_commit()})"
    if result.failure:
        print(f"FAILED {result.failure}\n  {again}")
        return 1
    print(f"UNDECIDED {', '.join(key.decode() for key in result.undecided)}\n  {again}")
    return 2


def _commit() -> str:
    if shutil.which("git") is None:
        return "unknown"
    command = ["git", "describe", "--always", "--dirty"]
    described = subprocess.run(command, capture_output=True, text=True, cwd=Path(__file__).parent)
    return described.stdout.strip() or "unknown"


if __name__ == "__main__":
    sys.exit(main())
