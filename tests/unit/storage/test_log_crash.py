"""A log in a real process that is killed, or whose disk is full."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from respraft.raft.message import HardState
from respraft.storage.log import open_log
from respraft.testing import content, entry
from tests.unit.storage.log_samples import CLUSTER, NODE

PROJECT: Final = Path(__file__).parents[3]

# Appends entries, and prints the index of each one. The printed entries are acknowledged.
APPEND_FOR_EVER: Final = """
import pathlib, sys
from respraft.raft.ready import HardState
from respraft.storage.log import open_log
from respraft.testing import entry
from tests.unit.storage.log_samples import CLUSTER, NODE

log = open_log(pathlib.Path(sys.argv[1]), NODE, CLUSTER)
while True:
    index = log.last_index() + 1
    log.append(HardState(1, NODE, index - 1), [entry(index)])
    print(index, flush=True)
"""

# Appends entries until a file reaches its size limit. Then a write fails.
APPEND_UNTIL_FULL: Final = """
import pathlib, resource, signal, sys
from respraft.raft.ready import HardState
from respraft.storage.interface import StorageFailed
from respraft.storage.log import open_log
from respraft.testing import entry
from tests.unit.storage.log_samples import CLUSTER, NODE

signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
log = open_log(pathlib.Path(sys.argv[1]), NODE, CLUSTER)
resource.setrlimit(resource.RLIMIT_FSIZE, (30_000, resource.RLIM_INFINITY))
index = 0
try:
    while True:
        log.append(HardState(1, NODE, index), [entry(index + 1)])
        index += 1
except StorageFailed as failure:
    assert "File too large" in str(failure), failure
resource.setrlimit(resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
for call in (log.last_index, log.hard_state, lambda: log.append(HardState(1, NODE, 0), [])):
    try:
        call()
    except StorageFailed:
        continue
    raise SystemExit("a failed log still works")
assert log.status().fsync_count >= index, "timers and clients may ask until the process has ended"
log.close()
assert log.status().size_bytes == 0
print(index)
"""


def test_sigkill_loses_no_acknowledged_entry(tmp_path: Path) -> None:
    path = tmp_path / "data"
    acknowledged = 0
    for life in range(1, 6):
        child = run(APPEND_FOR_EVER, path)
        assert child.stdout is not None
        goal = acknowledged + 60
        while acknowledged < goal:
            acknowledged = int(child.stdout.readline())
        os.kill(child.pid, signal.SIGKILL)
        for line in child.stdout.read().split(b"\n")[:-1]:  # Printed before the process was killed.
            acknowledged = int(line)
        child.stdout.close()
        assert child.wait() == -signal.SIGKILL

        log = open_log(path, NODE, CLUSTER)
        # There may be one more entry, which was written but not printed.
        assert acknowledged <= log.last_index() <= acknowledged + 1
        assert content(log) == [entry(index) for index in range(1, log.last_index() + 1)]
        assert log.hard_state() == HardState(1, NODE, log.last_index() - 1)
        assert log.identity().start_counter == 2 * life
        acknowledged = log.last_index()
        log.close()


def test_after_a_failed_write_the_log_stops(tmp_path: Path) -> None:
    path = tmp_path / "data"
    child = run(APPEND_UNTIL_FULL, path)
    said, _ = child.communicate()
    assert child.returncode == 0
    acknowledged = int(said)
    assert acknowledged > 20
    log = open_log(path, NODE, CLUSTER)
    assert content(log) == [entry(index) for index in range(1, acknowledged + 1)]
    log.close()


def run(program: str, path: Path) -> subprocess.Popen[bytes]:
    """Run a program with a data directory."""
    return subprocess.Popen([sys.executable, "-c", program, str(path)], cwd=PROJECT, stdout=subprocess.PIPE)
