"""Loading and saving beside Redis, and the pause of the way back: `python -m benchmarks.swap`.

Both servers start on the same files, one after the other. A load lasts from the start of the process until
DBSIZE has all keys. Memory is the peak of the proportional set sizes of a process and its descendants.
The run fails unless a Redis that loads the export has the same DEBUG DIGEST as the source.
"""

import argparse
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.machine import end_servers_on_sigterm, family
from benchmarks.peers import installation, newest_redis
from benchmarks.table import markdown
from respraft.net.client import Connection, Server, ServerFailed
from tests.compat.moving.load import DAY_MS, Load
from tests.integration.eventually import eventually
from tests.integration.forked import PROGRAM
from tests.integration.ports import LOOPBACK, free_base

TIMEOUT_S: Final = 3600
SAMPLE_S: Final = 0.1

_SESSIONS: Final = """
for n = tonumber(ARGV[1]), ARGV[2] - 1 do
  local id, kind = redis.sha1hex(n), n % 10
  if kind < 6 then
    local session = cjson.encode({user = n, roles = {'read', 'write'}, token = redis.sha1hex(id)})
    redis.call('SET', 'session:' .. id, session, 'EX', 86400 + n % 5000)
  elseif kind < 9 then
    redis.call('HSET', 'job:' .. n, 'name', 'mail', 'data', cjson.encode({user = n}), 'delay', 0,
      'opts', '{"attempts":3}', 'priority', 0, 'timestamp', 1.8e12 + n, 'processedOn', 1.8e12 + n + 5)
  else redis.call('ZADD', 'recent:' .. n, n, 'a', n + 1, 'b', n + 2.5, 'c', n + 3, id) end
end
"""


class Cost(NamedTuple):
    seconds: float
    mib: int


def _kib(pid: int) -> int:
    with suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/smaps_rollup").read_bytes().partition(b"Pss:")[2].split()[0])
    return 0


def _cost(pid: int, work: Callable[[], object]) -> Cost:
    began_s, peak = time.monotonic(), 0
    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(lambda: (work(), time.monotonic())[1])
        while not working.done():
            wait([working], SAMPLE_S)
            peak = max(peak, sum(map(_kib, family(pid))))
        return Cost(working.result() - began_s, peak >> 10)


@contextmanager
def _serving(
    program: list[str], directory: Path, appendonly: str, keys: int
) -> Iterator[tuple[Connection, int, Cost]]:
    """Start a server. Yield a connection, its process id, and what the start has cost."""
    server = Server(host=LOOPBACK, port=free_base([100, 200]))
    flags = f"--bind {LOOPBACK} --port {server.port} --appendonly {appendonly} --aof-use-rdb-preamble no"
    words = [*program, *flags.split(), "--dir", str(directory), "--save", ""]

    def has_all() -> bool:
        assert process.poll() is None, (directory / "log").read_text()
        with suppress(ServerFailed), Connection(server) as asking:
            return bool(asking.ask(["DBSIZE"]) == keys)
        return False

    with (directory / "log").open("wb") as log, subprocess.Popen(words, stdout=log, stderr=log) as process:
        try:
            cost = _cost(process.pid, lambda: eventually(has_all, TIMEOUT_S))
            with Connection(server) as connection:
                connection.allow_silence(TIMEOUT_S)
                yield connection, process.pid, cost
        finally:
            process.terminate()


def _tool(program: list[str], *words: str) -> Cost:
    with subprocess.Popen([*program, *words], stdout=subprocess.DEVNULL) as process:
        cost = _cost(process.pid, process.wait)
    assert process.returncode == 0, words
    return cost


def _fill(source: Connection, size: int, *, sessions: bool) -> None:
    if sessions:
        for start in range(0, size, 10_000):
            source.demand("EVAL", _SESSIONS, 0, start, min(size, start + 10_000))
    else:
        Load(source, DAY_MS, seed=0).fill(size)


def measure(size: int, home: Path, options: argparse.Namespace) -> Iterator[tuple[str, str, Cost]]:
    """Yield the name of a server, a step, and its cost."""
    redis = [newest_redis(), "--enable-debug-command", "yes"]
    programs = {"Redis": redis, "respraft": [*PROGRAM]}
    if options.against:
        programs["earlier"] = ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={options.against}", *PROGRAM]
    (home / "source").mkdir()
    with _serving(redis, home / "source", "no" if options.no_aof else "yes", 0) as (source, _, _):
        source.demand("CONFIG", "SET", "auto-aof-rewrite-percentage", 0)
        _fill(source, size, sessions=options.sessions)
        source.demand("SAVE")
        keys, digest = source.demand("DBSIZE"), source.demand("DEBUG", "DIGEST")
    for name, program in programs.items():
        server = program if name == "Redis" else [*program, "server"]
        if not options.no_aof:
            with _serving(
                server, shutil.copytree(home / "source", home / name / "aof"), "yes", keys
            ) as running:
                yield name, "load an AOF", running[2]
        with _serving(server, shutil.copytree(home / "source", home / name / "rdb"), "no", keys) as running:
            node, pid, start = running
            yield name, "load an RDB file", start
            yield name, "SAVE", _cost(pid, partial(node.demand, "SAVE"))
            if name != "Redis":
                (directory := home / name / "back").mkdir()
                yield name, "`export`", _tool(program, "export", node.server.address, str(directory))
                with _serving(redis, directory, "yes", keys) as (back, _, _):
                    assert back.demand("DEBUG", "DIGEST") == digest, "the data has changed on its way"
                    addresses = back.server.address, node.server.address
                    yield name, "`import --verify`", _tool(program, "import", "--verify", *addresses)


def main() -> None:
    """Measure each size, and print a table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.swap", description=__doc__)
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--sessions", action="store_true", help="sessions and job hashes, and not all types")
    parser.add_argument("--no-aof", action="store_true", help="load only the RDB file")
    parser.add_argument("--against", type=installation, help="also the respraft of `pip install --target`")
    options = parser.parse_args()
    end_servers_on_sigterm()
    rows: dict[str, list[list[str]]] = {}
    for size in options.keys:
        redis_s: dict[str, float] = {}
        with tempfile.TemporaryDirectory(prefix="respraft-swap-") as home:
            for name, step, cost in measure(size, Path(home), options):
                if name == "Redis":
                    redis_s[step] = cost.seconds
                peer_s = redis_s.get("SAVE" if step == "`export`" else step)
                ratio = f"{cost.seconds / peer_s:.1f}" if peer_s else "-"
                row = [step, f"{size:,}", name, f"{cost.seconds:.2f}", str(cost.mib), ratio]
                rows.setdefault(step, []).append(row)
                print(*row, file=sys.stderr)
    heading = ["step", "keys", "server", "s", "MiB", "multiple of Redis's time"]
    print(markdown([heading, *[row for step in rows.values() for row in step]]))


if __name__ == "__main__":
    main()
