"""Workers that are processes: their order, their memory, their failures, and what they leave behind."""

import contextlib
import os
import random
import signal
import socket
import tempfile
from functools import partial
from pathlib import Path

import pytest

from respraft.config.memory import resident_bytes
from respraft.config.values import MIB
from respraft.worker.fork_server import NICENESS, RESERVE_BYTES
from respraft.worker.interface import TaskState
from respraft.worker.processes import READS_MAX, WAITING_MAX, ProcessWorkers
from tests.integration.eventually import eventually
from tests.support.processes import has_ended, open_files_of, parent_of, title_of
from tests.unit.worker import jobs
from tests.unit.worker.jobs import rows_of, step


class Holder:
    """Makes jobs that run until the test lets them go."""

    def __init__(self, path, stack):
        self._path, self._stack = path, stack
        self._listener = stack.enter_context(socket.create_server(path, family=socket.AF_UNIX))
        self._listener.settimeout(60)

    def job(self, size=0):
        return partial(jobs.hold, self._path, size)

    def accept(self):
        """Wait until another job runs. Return its process id, and the function that lets it go."""
        connection = self._stack.enter_context(self._listener.accept()[0])
        return int(connection.recv(20)), connection.close


@pytest.fixture
def stack(store):
    with contextlib.ExitStack() as opened:
        yield opened


@pytest.fixture
def holder(stack):
    return Holder(stack.enter_context(tempfile.TemporaryDirectory()) + "/socket", stack)


@pytest.fixture
def closed_later(stack):
    return lambda closable: stack.enter_context(contextlib.closing(closable))


def end_of(task):
    eventually(lambda: task.state not in (TaskState.PREPARING, TaskState.RUNNING))
    return task.state


def test_reads_wait_in_order_and_a_write_does_not(processes, store, holder, closed_later):
    reads = [closed_later(processes.start_read(store, holder.job(), step)) for _ in range(READS_MAX + 2)]
    releases = [holder.accept()[1] for _ in range(READS_MAX)]
    assert end_of(closed_later(processes.start_write(store, rows_of))) is TaskState.DONE
    assert [read.state for read in reads[READS_MAX:]] == [TaskState.PREPARING] * 2
    releases[0]()
    holder.accept()
    assert [read.state for read in reads[READS_MAX:]] == [TaskState.RUNNING, TaskState.PREPARING]


def test_waiting_reads_are_bounded_and_share_their_files(processes, data_dir, store, holder, closed_later):
    eventually(lambda: not list(data_dir.glob("worker/*")))
    reads = [processes.start_read(store, holder.job(), step) for _ in range(READS_MAX + WAITING_MAX + 1)]
    for read in reads:
        closed_later(read)
    assert [read.state for read in reads[-2:]] == [TaskState.PREPARING, TaskState.OUT_OF_MEMORY]
    assert len(list(data_dir.glob("worker/*"))) == 1


def test_a_worker_is_recognisable_and_holds_nothing_of_its_node(processes, store, holder, closed_later):
    closed_later(processes.start_write(store, holder.job()))
    pid, _ = holder.accept()
    assert title_of(pid).startswith("respraft: worker")
    assert title_of(parent_of(pid)).startswith("respraft: fork server")
    assert os.getpriority(os.PRIO_PROCESS, pid) == min(19, os.nice(0) + NICENESS)
    assert Path(f"/proc/{pid}/oom_score_adj").read_text() == "1000\n"
    files = open_files_of(pid)
    assert sum(file.startswith("socket:") for file in files) == 2, "to the node, and to this test"
    assert not [file for file in files if file.startswith("/") and not ("/worker/" in file or "null" in file)]


def test_close_ends_the_worker_and_deletes_its_files(processes, data_dir, store, holder):
    task = processes.start_write(store, holder.job())
    pid, _ = holder.accept()
    task.close()
    eventually(lambda: not Path(f"/proc/{pid}").exists() and not list(data_dir.glob("worker/*")))


@pytest.mark.parametrize(
    ("job", "logged"),
    [
        (jobs.fail, "in fail\n    raise KeyError"),
        (jobs.die, "was ended by signal 9"),
        (lambda _store: None, "pickle"),
    ],
)
def test_a_failure_is_logged_and_the_next_task_works(processes, store, caplog, closed_later, job, logged):
    assert end_of(closed_later(processes.start_read(store, job, step))) is TaskState.DIED
    assert logged in caplog.text
    assert end_of(closed_later(processes.start_read(store, rows_of, step))) is TaskState.DONE


def test_a_full_disk_fails_only_the_task(processes, data_dir, store, caplog, closed_later):
    eventually(lambda: not list(data_dir.glob("worker/*")))
    task = closed_later(processes.start_write(store, partial(jobs.fill_the_disk, data_dir)))
    assert end_of(task) is TaskState.DIED and "No space left" in caplog.text
    assert "Traceback" not in caplog.text, "a failing disk is no defect of the program"
    store.write_down(step({b"b": b""}))
    assert rows_of(store) == {b"b": b""}


@pytest.mark.parametrize("job", [partial(jobs.drop, b"e", b"f"), partial(jobs.delete, [b"e0", b"e1"])])
def test_rows_that_a_worker_deletes_free_their_space(processes, store, tmp_path, closed_later, job):
    def size():
        with contextlib.suppress(FileNotFoundError):  # A compaction has deleted a file.
            return sum(path.stat().st_size for path in tmp_path.glob("state/*.sst"))
        return MIB

    store.write_down(step({b"e%d" % number: random.Random(number).randbytes(MIB) for number in range(2)}))
    task = closed_later(processes.start_write(store, job))
    assert end_of(task) is TaskState.DONE and size() >= MIB
    task.install()
    eventually(lambda: size() < MIB)


def test_a_killed_fork_server_takes_its_workers_along_and_is_replaced(processes, store, holder, closed_later):
    task = closed_later(processes.start_read(store, holder.job(), step))
    pid, _ = holder.accept()
    fork_server = parent_of(pid)
    os.kill(fork_server, signal.SIGKILL)
    assert end_of(task) is TaskState.DIED
    eventually(lambda: has_ended(pid) and not Path(f"/proc/{fork_server}").exists())
    assert end_of(closed_later(processes.start_read(store, rows_of, step))) is TaskState.DONE


@pytest.mark.slow
def test_a_read_gives_way_to_a_write_that_needs_its_memory(store, tmp_path, holder, closed_later):
    """The store has threads, so the fork server is a new interpreter, and much smaller than `size`."""
    size = 150 * MIB
    memory = RESERVE_BYTES + resident_bytes() + 2 * size
    workers = closed_later(ProcessWorkers(tmp_path, memory, jobs.prepare))
    read = workers.start_read(store, holder.job(size), step)
    holder.accept()
    write = workers.start_write(store, holder.job(size))
    _, release = holder.accept()
    assert end_of(read) is TaskState.OUT_OF_MEMORY
    release()
    assert end_of(write) is TaskState.DONE
