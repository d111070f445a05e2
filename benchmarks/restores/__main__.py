"""Time `find`, `restore`, `backups` and `verify` on a generated week of archive in a slow bucket.

The peers of the restore are rclone, which only fetches one copy of that day, and the same restore from
rclone's directory. A wrong result or a failed command ends the run.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from benchmarks.machine import end_servers_on_sigterm
from benchmarks.restores.bucket import Bucket, serving
from benchmarks.restores.week import HISTORY, PREFIX, Shape, Week, digest_of, generate
from benchmarks.table import markdown
from respraft import version
from respraft.backup.points import time_text
from respraft.backup.reader import REQUESTS_AT_ONCE
from respraft.backup.restore import open_state
from respraft.commands.registry import lookup
from respraft.engine.state_machine import KeyspaceMachine
from respraft.storage.state_directory import StateDirectories

PLACE: Final = f"s3://bucket/{PREFIX}"
PARTS: Final = ("find", "restore", "peers", "backups", "verify")
RESPRAFT: Final = (sys.executable, "-m", "respraft")
POLL_S: Final = 0.02

RESTORE: Final = "`restore` of a day"
FETCH: Final = "`rclone copy` of that day"
LOCAL: Final = "`restore` from that directory"


class Run(NamedTuple):
    seconds: float
    cpu_s: float
    peak_mib: int
    gets: int
    listings: int
    server_cpu_s: float

    def cells(self) -> list[str]:
        return [f"{each:.1f}" if isinstance(each, float) else f"{each:,}" for each in self]


class Drill:
    def __init__(self, bucket: Bucket, endpoint: str, shape: Shape, week: Week, scratch: Path) -> None:
        self._bucket = bucket
        self._shape = shape
        self._week = week
        self._scratch = scratch
        self._variables = {
            **{k: v for k, v in os.environ.items() if not re.match(r"(?i)AWS_|RCLONE_|.*_proxy$", k)},
            **dict.fromkeys(("AWS_ENDPOINT_URL", "RCLONE_S3_ENDPOINT"), endpoint),
            **dict.fromkeys(("AWS_ACCESS_KEY_ID", "RCLONE_S3_ACCESS_KEY_ID"), "made-up"),
            **dict.fromkeys(("AWS_SECRET_ACCESS_KEY", "RCLONE_S3_SECRET_ACCESS_KEY"), "made-up"),
        }

    def runs(self, parts: list[str]) -> Iterator[tuple[str, Run]]:
        accident, shape = self._week.accident, self._shape
        if "find" in parts:
            words = "find", PLACE, "--command=FLUSHALL", "--newest-first", "--limit=1"
            yield "`find --newest-first`", self._run(*RESPRAFT, *words, shows=f" {accident.entry} ")
        if "restore" in parts:
            yield RESTORE, self._restore(PLACE)
        if "peers" in parts and shutil.which("rclone"):
            yield FETCH, self._fetch(copy := str(self._scratch / "copy"))
            yield LOCAL, self._restore(copy)
        if "backups" in parts:
            yield "`backups`", self._run(*RESPRAFT, "backups", PLACE, shows=HISTORY)
        if "verify" in parts:
            since = time_text(accident.time_ms + 1000 * (shape.since_accident_s - shape.day_s))
            yield "`verify --since` a day", self._run(*RESPRAFT, "verify", PLACE, f"--since={since}")

    def _restore(self, place: str) -> Run:
        into = Path(tempfile.mkdtemp(dir=self._scratch))
        run = self._run(*RESPRAFT, "restore", place, f"--before={self._week.accident.entry}", f"--dir={into}")
        with closing(open_state(StateDirectories(into).path(2))) as store:
            machine = KeyspaceMachine(store, lookup=lookup)

            def read(*words: bytes) -> Any:
                return machine.read([(0, list(words))], 0, 0)[0]

            data, cursor = {}, b""
            while cursor != b"0":
                cursor, keys = read(b"SCAN", cursor or b"0", b"COUNT", b"1000")
                data |= {key: read(b"GET", key) for key in keys}
        assert digest_of(data) == self._week.digest, "the restored data is wrong"
        return run

    def _fetch(self, into: str) -> Run:
        archive, end_ms = f"archive/{HISTORY}/node-1/", self._week.accident.time_ms
        starts = {name: int(name.partition("-")[0]) for name, _ in self._bucket.names(f"{PREFIX}/{archive}")}
        first_ms = max(each for each in starts.values() if each <= end_ms - 1000 * self._shape.day_s)
        wanted = [f"{archive}{name}*" for name, start_ms in starts.items() if first_ms <= start_ms <= end_ms]
        return self._run(
            *("rclone", "copy", f":s3:bucket/{PREFIX}", into, "--config=", f"--transfers={REQUESTS_AT_ONCE}"),
            *("--s3-provider=Other", "--s3-list-version=2", "--use-server-modtime", "--ignore-checksum"),
            *("--inplace", "--no-check-dest", "--quiet"),
            *[f"--include=/{each}" for each in (self._week.backup, *wanted)],
        )

    def _run(self, *words: str, shows: str = "") -> Run:
        (requests := self._bucket.requests).clear()
        began_s, before, peak_kib = time.perf_counter(), os.times(), 0
        with (output := self._scratch / "output").open("w") as file:
            program = subprocess.Popen(words, stdout=file, env=self._variables)
        try:
            while program.poll() is None:  # Its `ru_maxrss` would be at least the memory of this process.
                if found := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{program.pid}/status").read_text()):
                    peak_kib = int(found[1])
                time.sleep(POLL_S)
        finally:
            program.kill()
        seconds = time.perf_counter() - began_s
        used = [now - then for now, then in zip(os.times(), before, strict=True)]
        assert program.returncode == 0, output.read_text()
        assert shows in output.read_text(), output.read_text()
        gets = requests["GET"] + requests["HEAD"]
        return Run(seconds, sum(used[2:4]), peak_kib >> 10, gets, requests["LIST"], sum(used[:2]))


def prepared(directory: Path, shape: Shape) -> tuple[Bucket, Week]:
    """Generate a week, unless an earlier run has left it."""
    file = directory / f"week-{'-'.join(map(str, shape))}.sqlite"
    if not (facts := file.with_suffix(".json")).exists():
        directory.mkdir(parents=True, exist_ok=True)
        file.unlink(missing_ok=True)
        print("Generating the archive", file=sys.stderr)
        with closing(Bucket(file)) as bucket:
            week = generate(bucket, shape)
        facts.write_bytes(msgspec.json.encode(week))
    return Bucket(file), msgspec.json.decode(facts.read_bytes(), type=Week)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--days", type=int, default=7)
    parser.add_argument("--rate", type=int, default=10, help="entries in a second, each with one write")
    parser.add_argument("--delay-ms", type=float, default=25, help="of each request")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep the archive there for further runs")
    parser.add_argument("--quick", action="store_true", help="days of a minute: only shows that it works")
    options = parser.parse_args()
    if min(options.days, options.rate) < 1:
        parser.error("--days and --rate must be at least 1")
    shape = Shape(options.days, options.rate, *((60, 10) if options.quick else ()))
    end_servers_on_sigterm()
    print(
        f"respraft {version.VERSION} ({version.kind()}), {shape.days} days of {shape.rate} entries a second"
    )
    with tempfile.TemporaryDirectory() as scratch:
        bucket, week = prepared(options.keep or Path(scratch), shape)
        with closing(bucket), serving(bucket, options.delay_ms / 1000) as endpoint:
            runs = dict(Drill(bucket, endpoint, shape, week, Path(scratch)).runs(options.only))
    header = ["command", "seconds", "CPU s", "peak MiB", "GET, HEAD", "LIST", "server's CPU s"]
    print(markdown([header, *[[title, *run.cells()] for title, run in runs.items()]]))
    for peer in (FETCH, LOCAL):
        if RESTORE in runs and peer in runs:
            print(
                f"The restore takes {runs[RESTORE].seconds / runs[peer].seconds:.2f} of the time of {peer}."
            )


if __name__ == "__main__":
    main()
