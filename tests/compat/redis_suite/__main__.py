"""Run the test suite of Redis against a cluster, and compare the failures with a list: `make redis-suite`.

Name a directory with the sources of Redis 7.4 or 8.0. `differences.toml` has the tests that fail because
respraft is meant to differ, with the reasons. A test counts only if Redis 7.4 passes it: a file with other
failures runs against `redis-server-7.4`, too, if that is installed.
The exit code is 1 if another test fails, or if a test of the list passes.
"""

import argparse
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tests.integration.cluster import PATIENT, Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_base
from tests.unit.commands.redis_server import REFERENCE

NO_SOURCES: Final = """\
The suite is part of the sources of Redis 7.4 or 8.0. Get them in one of these ways:
  curl -L https://download.redis.io/releases/redis-7.4.7.tar.gz | tar xz
  apt-get source redis    (on Debian 13, which has Redis 8.0)
Nothing needs to be compiled. Then run: make redis-suite REDIS_SOURCE=directory"""

PROGRAMS: Final = ("redis-cli", "redis-benchmark")
"""Programs of Redis that the suite calls."""

TAGS: Final = (
    "-needs:debug -needs:repl -needs:save -needs:config-maxmemory -needs:reset -external:skip -cluster:skip"
)
"""Tests that need something which no server but Redis has, or a server that the suite starts itself."""

SILENCE_S: Final = 600
"""A file ends when none of its tests makes progress for so long."""

PORTS: Final = 32
"""The suite looks for a free port among so many."""

OUTSIDE: Final = "(outside of a test)"
"""Name of a failure that ends a whole block of tests."""

_LINE: Final = re.compile(r"^\[(ok|err|exception|TIMEOUT)\]: (.*)$")
_HANGS: Final = re.compile(r"^\S+ => \(IN PROGRESS\) (.*)$")


@dataclass(slots=True)
class Result:
    """What the tests of one file have shown."""

    passed: list[str] = field(default_factory=list)
    failed: dict[str, str] = field(default_factory=dict)
    """The first line of the reason, by the name of the test."""


@dataclass(frozen=True, slots=True)
class Difference:
    """Tests that fail for one reason. See `differences.toml`."""

    reason: str
    tests: Sequence[str]
    """File and name of each test: `unit/type/string: LCS basic`."""
    sometimes: bool = False
    """The tests may also pass."""
    skip: bool = False
    """The tests do not run, because they would wait for ever, or disturb those behind them."""


def main() -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.compat.redis_suite", description=__doc__)
    parser.add_argument("--source", type=Path, help="directory with the sources of Redis 7.4 or 8.0")
    parser.add_argument("--nodes", type=int, default=1, help="of the cluster (default: 1, which is quicker)")
    parser.add_argument("--only", action="append", help="run only this file, e.g. unit/type/hash")
    parser.add_argument("--baseline", action="store_true", help=f"test {REFERENCE} instead of respraft")
    parser.add_argument("--log", type=Path, help="append all that the suite prints to this file")
    options = parser.parse_args()
    if options.source is None or not (options.source / "tests" / "test_helper.tcl").exists():
        sys.exit(NO_SOURCES)
    differences = read_differences(Path(__file__).with_name("differences.toml"))
    with tempfile.TemporaryDirectory() as directory:
        suite = copied(options.source, Path(directory))
        units = options.only or listed(suite)
        if options.baseline:
            return report({unit: run_reference(suite, unit, options.log) for unit in units}, [])
        with Cluster(Path(directory) / "cluster", nodes=options.nodes, settings=PATIENT) as cluster:
            port = cluster.start().nodes[1].client_port
            results = {unit: run(suite, unit, port, differences, options.log) for unit in units}
        if shutil.which(REFERENCE):
            drop_failures_of_reference(suite, results, differences)
    return report(results, differences)


def drop_failures_of_reference(
    suite: Path, results: dict[str, Result], differences: Iterable[Difference]
) -> None:
    """Forget the failed tests that Redis 7.4 does not pass either, such as those of newer commands."""
    expected = {name for difference in differences for name in difference.tests}
    for unit, result in results.items():
        if any(f"{unit}: {name}" not in expected for name in result.failed):
            print(f"with {REFERENCE}, ", end="")
            for name in run_reference(suite, unit, None).failed:
                result.failed.pop(name, None)


def run_reference(suite: Path, unit: str, log: Path | None) -> Result:
    """Run one file of tests against a new Redis 7.4."""
    port = free_base(range(1))
    command = [REFERENCE, "--bind", LOOPBACK, "--port", str(port), "--save", "", "--dir", str(suite)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            eventually(lambda: _listens(port), what=f"{REFERENCE} listens")
            return run(suite, unit, port, [], log)
        finally:
            process.kill()


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((LOOPBACK, port)) == 0


def copied(source: Path, directory: Path) -> Path:
    """Copy the suite, because it writes into its own directory."""
    suite = directory / "suite"
    shutil.copytree(source / "tests", suite / "tests", symlinks=True)
    (suite / "src").mkdir()
    for program in PROGRAMS:
        path = shutil.which(program)
        if path is None:
            sys.exit(f"{program} is missing. On Debian, it is in the package redis-tools")
        (suite / "src" / program).symlink_to(path)
    return suite


def listed(suite: Path) -> list[str]:
    """Return the files of tests that can run against a server."""
    command = ["tclsh", "tests/test_helper.tcl", "--list-tests"]
    names = subprocess.run(command, cwd=suite, check=True, capture_output=True, text=True).stdout.split()
    return [name for name in names if name.startswith("unit/")]


def run(suite: Path, unit: str, port: int, differences: Iterable[Difference], log: Path | None) -> Result:
    """Run one file of tests."""
    skipped = [
        name.removeprefix(f"{unit}: ")
        for difference in differences
        if difference.skip
        for name in difference.tests
        if name.startswith(f"{unit}: ")
    ]
    base = free_base(range(PORTS)) + PORTS
    command = ["tclsh", "tests/test_helper.tcl", "--host", LOOPBACK, "--port", str(port), "--single", unit]
    command += ["--durable", "--tags", TAGS, "--timeout", str(SILENCE_S), "--baseport", str(base)]
    for name in skipped:
        command += ["--skiptest", name]
    environment = os.environ | {"TERM": "dumb"}
    output = subprocess.run(
        command, cwd=suite, env=environment, capture_output=True, text=True, errors="replace"
    )
    if log is not None:
        with log.open("a", encoding="utf-8") as file:
            file.write(output.stdout)
    result = parse(unit, output.stdout)
    print(f"{unit}: {len(result.passed)} passed, {len(result.failed)} failed", flush=True)
    return result


def parse(unit: str, output: str) -> Result:
    """Read what the suite has printed about one file."""
    result = Result()
    lines = output.partition("The End")[0].splitlines()
    for line, following in zip(lines, [*lines[1:], ""], strict=True):
        if match := _HANGS.match(line):
            result.failed[match[1]] = "It has waited for too long. The tests behind it did not run."
        elif match := _LINE.match(line):
            kind, text = match.groups()
            if kind == "ok":
                result.passed.append(text.rpartition(" (")[0])
            else:
                name = text.removesuffix(f" in tests/{unit}.tcl")
                result.failed[OUTSIDE if name == text else name] = following
    return result


def read_differences(path: Path) -> list[Difference]:
    """Read the list of intended differences."""
    return [Difference(**entry) for entry in tomllib.loads(path.read_text(encoding="utf-8"))["difference"]]


def report(results: dict[str, Result], differences: Iterable[Difference]) -> int:
    """Print what differs from the list. Return the exit code."""
    failed = {
        f"{unit}: {name}": why for unit, result in results.items() for name, why in result.failed.items()
    }
    passed = {f"{unit}: {name}" for unit, result in results.items() for name in result.passed}
    expected = {name for difference in differences for name in difference.tests}
    certain = {name for difference in differences if not difference.sometimes for name in difference.tests}
    wrong = {name: why for name, why in failed.items() if name not in expected}
    for name, why in wrong.items():
        print(f"\nFAILED {name}\n  {why}")
    stale = sorted((certain & passed) - failed.keys())
    for name in stale:
        print(f"\nPASSED, so remove it from differences.toml: {name}")
    print(
        f"\n{len(passed)} tests passed, {len(failed)} failed, {len(failed) - len(wrong)} of them as intended."
    )
    return 1 if wrong or stale else 0


if __name__ == "__main__":
    sys.exit(main())
