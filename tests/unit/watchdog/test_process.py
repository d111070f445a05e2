"""The watchdog counts the time in which a node computes or sleeps in one step, and no other time."""

import logging
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from respraft.output_buffer import THREAD_NAME
from respraft.watchdog.activity import Activity, RunningStep
from respraft.watchdog.process import (
    SAMPLE_S,
    SLOW_STEP_FACTOR,
    Reporter,
    Sample,
    Stopwatch,
    sample_of,
    sample_of_process,
)
from respraft.watchdog.stall import Stall, listen, place_of_file
from tests.integration.eventually import eventually
from tests.integration.forked import state_of
from tests.support.processes import children_of

STEP = RunningStep(1, 7, 2, "SET", "")


def seconds(samples):
    stopwatch = Stopwatch()
    return [stopwatch.add(sample) for sample in samples][-1]


def test_a_busy_loop_counts_with_its_processor_time():
    assert seconds([Sample(STEP, "R", 10 + number / 8) for number in range(9)]) == 1


def test_a_deadlock_counts_with_its_samples():
    assert seconds([Sample(STEP, "S", 10)] * 9) == 8 * SAMPLE_S


@pytest.mark.parametrize(
    ("state", "held"),
    [("D", True), ("T", True), ("t", True), ("S", True), ("R", False)],
    ids=["disk", "paused", "debugger", "another thread waits for the disk", "no processor"],
)
def test_waits_for_the_disk_or_a_processor_do_not_count(state, held):
    assert seconds([Sample(STEP, state, 10, held)] * 1000) == 0


def test_each_step_begins_at_zero():
    stuck = [Sample(STEP, "S")] * 9
    assert seconds([*stuck, Sample(STEP._replace(number=2), "S")]) == 0
    assert seconds([*stuck, Sample(None), Sample(STEP, "S")]) == 0


def test_an_entry_that_makes_progress_gets_more_time():
    slow = [Sample(STEP._replace(progress=number // 4), "R", number / 4) for number in range(241)]
    assert seconds(slow) == 60 / SLOW_STEP_FACTOR


def test_a_hang_behind_slow_commands_counts_from_its_beginning():
    slow = [Sample(STEP._replace(progress=number), "S") for number in range(1, 20)]
    assert seconds(slow + [Sample(STEP, "S")] * 9) == 8 * SAMPLE_S


@pytest.mark.parametrize(
    ("state", "held", "stalled_s"),
    [("R", False, 2), ("R", True, 2), ("S", False, 2), ("S", True, 0), ("D", True, 0), ("T", True, 0)],
)
def test_a_stall_counts_with_progress_and_without_a_processor_but_not_in_a_wait_for_the_disk(
    state, held, stalled_s
):
    stopwatch = Stopwatch()
    for number in range(9):
        stopwatch.add(Sample(STEP._replace(progress=number), state, 10, held))
    assert stopwatch.stalled_s == stalled_s
    stopwatch.add(Sample(STEP._replace(number=2), state, 10, held))
    assert stopwatch.stalled_s == 0


def test_a_stall_is_logged_once_and_its_socket_is_open_only_while_it_lasts(tmp_path, caplog):
    places = [place_of_file(str(tmp_path))]
    reporter = Reporter(places)
    with caplog.at_level(logging.INFO):
        for seconds in (2, 3):
            reporter.note(Stall(STEP, seconds, 20))
        assert listen(places) == []
        reporter.note(None)
    [free] = listen(places)
    free.close()
    begin, end = caplog.messages
    assert begin.startswith("this node is stuck for 2 s in log entry 7 of term 2, in the command SET. ")
    assert end.startswith("this node continues. It was stuck for 3 s in log entry 7")


def test_a_paused_process_is_seen_as_held(tmp_path):
    activity = Activity()
    activity.begin(7, 2)
    activity.command(b"SET")
    record = tmp_path / "activity"
    record.write_bytes(activity.record)
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        sample = sample_of(process.pid, record)
        process.kill()
    assert (sample.step, sample.state, sample.held) == (STEP._replace(progress=1), "T", True)


HUNG_THREAD = """
import os, pathlib, sys, threading

def hang():  # The parent of a vfork has the state of a wait for the disk.
    pathlib.Path("/proc/thread-self/comm").write_text(sys.argv[1])
    os.posix_spawn("/bin/true", ["true"], {}, file_actions=[(os.POSIX_SPAWN_OPEN, 9, sys.argv[2], 0, 0)])

threading.Thread(target=hang).start()
"""


@pytest.mark.parametrize(("name", "held"), [("rocksdb:low", True), (THREAD_NAME, False)])
def test_a_log_on_a_hung_mount_is_no_excuse_for_a_stuck_node(tmp_path, name, held):
    os.mkfifo(fifo := tmp_path / "fifo")
    with subprocess.Popen([sys.executable, "-c", HUNG_THREAD, name, fifo]) as process:
        try:
            eventually(lambda: children_of(process.pid))
            threads = {int(each.name) for each in Path(f"/proc/{process.pid}/task").iterdir()}
            [thread] = threads - {process.pid}
            eventually(lambda: (state_of(process.pid), state_of(thread)) == ("S", "D"))
            assert sample_of_process(process.pid).held == held
        finally:
            fifo.write_bytes(b"")


def test_the_record_follows_entries_commands_and_their_calls():
    activity = Activity()
    assert activity.step is None
    activity.begin(7, 2)
    activity.command(b"EVAL")
    activity.call(b"XGROUP|CREATE")
    assert activity.step == RunningStep(1, 7, 2, "EVAL", "XGROUP CREATE", 2)
    activity.command(b"EVAL")
    assert activity.step == RunningStep(1, 7, 2, "EVAL", "", 3)
    activity.begin(8, 2)
    activity.command(b"EVAL")
    assert activity.step == RunningStep(2, 8, 2, "EVAL", "", 4)
    activity.end()
    assert activity.step is None
