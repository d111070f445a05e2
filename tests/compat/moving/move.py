"""One run: import a server under load, switch over, compare; export, load that there, and compare again."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Final

from respraft.net.client import Connection, Server
from tests.compat.moving.contents import differences
from tests.compat.moving.load import Load
from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.commands import address
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.redis import port_of, redis_server

PATIENCE_S: Final = 3600.0
WRITES_EACH_STEP: Final = 20
STEPS_AHEAD: Final = 20
"""If the copy lags by more, the load only renews TTLs. So a slow machine catches up, too."""
SHOWN_MAX: Final = 10


@dataclass
class Result:
    keys: int = 0
    """In the source, when the import begins."""
    writes: int = 0
    costs: dict[str, tuple[float, int]] = field(default_factory=dict)
    """The seconds and the most bytes of memory of each command. The import's time ends at "Up to date"."""
    differences: list[str] = field(default_factory=list)


class _Command:
    """A command of respraft that is running."""

    def __init__(self, process: subprocess.Popen[bytes], output: Path) -> None:
        self.process = process
        self._output = output
        self._began_s = time.monotonic()

    @property
    def age_s(self) -> float:
        return time.monotonic() - self._began_s

    def is_running(self) -> bool:
        """Return True, or fail with the output."""
        assert self.process.poll() is None, self._output.read_text()
        return True

    def has_said(self, text: str) -> bool:
        return self.is_running() and text in self._output.read_text()

    def wait(self, result: Result, name: str, took_s: float | None = None) -> None:
        _, status, usage = os.wait4(self.process.pid, 0)
        result.costs[name] = took_s or self.age_s, usage.ru_maxrss << 10
        if status:
            result.differences.append(f"{name} has failed:\n{self._output.read_text()}")


@contextmanager
def _started(directory: Path, *words: object) -> Iterator[_Command]:
    output = directory / "output"
    with output.open("wb") as file:
        program = [sys.executable, "-m", "respraft", *map(str, words), "--scratch", str(directory)]
        with subprocess.Popen(program, cwd=REPOSITORY, stdout=file, stderr=file) as process:
            try:
                yield _Command(process, output)
            finally:
                process.kill()


def move(
    program: str, cluster: Cluster, directory: Path, *, keys: int, steps: int, ttl_ms: int, seed: int = 0
) -> Result:
    """Move the data of a new server through an empty cluster.

    Args:
        program: Redis or Valkey.
        cluster: At feature level 3.
        directory: For all files.
        keys: How many the source has at first.
        steps: Of the load, after the copy is up to date.
        ttl_ms: Of the sessions that the load renews. The importer is stopped once for so long.
        seed: Of the load.
    """
    result, place = Result(), address(cluster, 1)
    with (
        redis_server(directory / "source", "--repl-diskless-sync-delay", "0", program=program) as client,
        _connected(port_of(client)) as source,
        _connected(cluster.nodes[2].client_port) as copy,
    ):
        url, load = f"redis://{source.server.address}", Load(source, ttl_ms, seed)
        load.fill(keys)
        load.step(10 * WRITES_EACH_STEP)
        result.keys = sum(database["keys"] for database in client.info("keyspace").values())
        with _started(directory, "import", url, place) as importer:
            _write_until(load, copy, lambda: importer.has_said("following it"))
            took_s = importer.age_s
            importer.process.send_signal(signal.SIGSTOP)
            load.begin_timer()
            _write_until(load, None, load.has_timer_ended)
            importer.process.send_signal(signal.SIGCONT)
            left = iter(range(steps))
            _write_until(load, copy, lambda: next(left, None) is None)
            load.end()
            last = load.mark()
            eventually(lambda: importer.is_running() and _mark_of(copy) == last, PATIENCE_S)
            importer.process.send_signal(signal.SIGINT)
            importer.wait(result, "import", took_s)
        result.writes = load.executed
        result.differences += islice(differences(source, copy), SHOWN_MAX)
        with _started(directory, "import", "--verify", url, place) as verifier:
            verifier.wait(result, "verify")
        (directory / "loaded").mkdir()
        loader = "valkey" if "valkey" in program else "redis"
        with _started(directory, "export", "--for", loader, place, directory / "loaded/dump.rdb") as exporter:
            exporter.wait(result, "export")
        with redis_server(directory / "loaded", program=program) as back, _connected(port_of(back)) as loaded:
            result.differences += [
                f"exported {line}" for line in islice(differences(source, loaded), SHOWN_MAX)
            ]
    return result


def _mark_of(copy: Connection) -> int:
    return int(copy.demand("GET", "marks") or 0)


def _write_until(load: Load, copy: Connection | None, condition: Callable[[], bool]) -> None:
    mark = first = 0  # The first mark that the copy shows may be that of the snapshot.

    def step() -> bool:
        nonlocal mark, first
        copied = 0 if copy is None else _mark_of(copy)
        first = first or copied
        is_ahead = first < copied < mark - STEPS_AHEAD
        load.step(0 if is_ahead else WRITES_EACH_STEP)
        mark = mark if is_ahead else load.mark()
        return condition()

    eventually(step, PATIENCE_S)


def _connected(port: int) -> Connection:
    return Connection(Server(host=LOOPBACK, port=port))
