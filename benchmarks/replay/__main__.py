"""Count the instructions of a BullMQ job and of a rate limiter in the state machine."""

import argparse
import os
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import msgpack

from benchmarks.peers import installation
from benchmarks.replay import player, recording
from benchmarks.table import markdown
from tests.integration.redis import redis_server

SPREAD_MAX: Final = 0.01
"""Runs that differ by more give no figure."""

ROWS: Final = {
    "BullMQ job": (recording.jobs, 1000),
    "BullMQ job with ACLs": (recording.jobs_with_acl, 1000),
    "rate limiter": (recording.limiter, 5000),
}


class Count(NamedTuple):
    applying: float
    flushing: float
    checksum: str


def count(recorded: Path, installed: Path | None, out: Path) -> Count:
    """Replay a recording once. Return the instructions for one of its units."""
    environment = {**os.environ, "PYTHONHASHSEED": "0"}
    if installed:
        environment |= {"PYTHONPATH": f"{installed}:{Path(__file__).parents[2]}", "PYTHONSAFEPATH": "1"}
    valgrind = ["valgrind", "--tool=callgrind", "--instr-atstart=no", f"--dump-before={player.MARK}"]
    words = [*valgrind, f"--callgrind-out-file={out}", sys.executable, "-m", player.__name__, str(recorded)]
    run = subprocess.run(words, env=environment, capture_output=True, text=True, check=False)
    if run.returncode:
        sys.exit(f"the replay has failed:\n{run.stderr}")
    units = msgpack.decode(recorded.read_bytes(), type=player.Recording).units
    applying, flushing = (
        int(re.findall(r"^totals: (\d+)", Path(f"{out}.{part}").read_text(), re.MULTILINE)[0]) / units
        for part in (2, 3)
    )
    return Count(applying, flushing, run.stdout)


def measure(title: str, home: Path, versions: dict[str, Path | None], runs: int) -> list[list[str]]:
    """Return a row for each version. Ratios are to the last."""
    recorded = home / title.rsplit(maxsplit=1)[-1]
    if not recorded.exists():
        record, units = ROWS[title]
        with tempfile.TemporaryDirectory() as directory, redis_server(Path(directory)) as client:
            recorded.write_bytes(msgpack.encode(record(client.get_connection_kwargs()["port"], units)))
    counts = {
        name: [count(recorded, installed, recorded.with_suffix(f".{name}")) for _ in range(runs)]
        for name, installed in versions.items()
    }
    if len({each.checksum for found in counts.values() for each in found}) > 1:
        sys.exit(f"{title}: the replays differ in their replies or writes")
    rows, last = [], statistics.mean(each.applying for each in [*counts.values()][-1])
    for name, found in counts.items():
        mean = statistics.mean(each.applying for each in found)
        spread = (max(found).applying - min(found).applying) / mean
        if spread > SPREAD_MAX:
            sys.exit(f"{title}: the runs of {name} differ by {spread:.1%}")
        flushing = statistics.mean(each.flushing for each in found)
        figures = f"{mean:,.0f}", f"{100 * spread:.2f} %", f"{mean / last:.3f}", f"{flushing:,.0f}"
        rows.append([f"{title}, {name}", *figures])
    return rows


def main() -> None:
    """Measure what the command line asks for, and print it."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.replay", description=__doc__)
    parser.add_argument("--only", default="", help="titles that contain this")
    parser.add_argument("--runs", type=int, default=2)
    parser.add_argument("--against", type=installation, help="also the respraft of `pip install --target`")
    parser.add_argument("--keep", type=Path, help="keep callgrind's files here, and reuse the recordings")
    options = parser.parse_args()
    versions = {"respraft": None} | ({"earlier": options.against} if options.against else {})
    rows = [["", "instructions", "spread", "ratio", "and for its flush"]]
    with tempfile.TemporaryDirectory() as directory:
        home = options.keep or Path(directory)
        home.mkdir(parents=True, exist_ok=True)
        for title in ROWS:
            if options.only in title:
                rows += measure(title, home, versions, options.runs)
    print(markdown(rows))


if __name__ == "__main__":
    main()
