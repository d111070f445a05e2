"""Output never blocks its process. Each line arrives or is counted, and the last words arrive."""

import os
import re
import select
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from respraft.output_buffer import BUFFER_BYTES_MAX, LAST_WORDS_BYTES, THREAD_NAME, OutputBuffer
from tests.integration.eventually import eventually
from tests.support.pipes import Pipe

LINE_BYTES = 1000
FITTING = BUFFER_BYTES_MAX // LINE_BYTES
NEVER_S = 600


@pytest.fixture
def pipe():
    with Pipe() as pipe:
        yield pipe


def buffer_of(file):
    return OutputBuffer(file.fileno(), "dropped {}".format)


def line(number):
    return f"{number:0{LINE_BYTES - 1}}\n"


def numbers_in(text):
    """Return the numbers of the lines, with None for each one that a notice counts."""
    found = []
    for each in text.splitlines():
        found += [None] * int(each.split()[1]) if each.startswith("dropped") else [int(each)]
    return found


def test_a_reader_that_pauses_gets_all_that_fits_into_the_buffer(pipe):
    buffer = buffer_of(pipe.fill().writer)
    buffer.writelines(map(line, range(FITTING)))
    assert numbers_in(pipe.read_until(line(FITTING - 1))) == [*range(FITTING)]
    assert buffer.dropped_lines == 0
    assert os.get_blocking(pipe.writer.fileno())


@pytest.mark.parametrize("blocks", [True, False], ids=["blocking", "somebody has set O_NONBLOCK"])
def test_above_the_limit_a_notice_takes_the_place_of_the_oldest_lines(pipe, blocks):
    os.set_blocking(pipe.writer.fileno(), blocks)
    buffer, count = buffer_of(pipe.fill().writer), 3 * FITTING
    buffer.writelines(map(line, range(count)))
    found = numbers_in(pipe.read_until(line(count - 1)))
    assert all(each in (None, number) for number, each in zip(range(count), found, strict=True))
    assert found[-FITTING:] == [*range(count - FITTING, count)]
    assert found.count(None) == buffer.dropped_lines > FITTING


def test_a_text_that_is_larger_than_the_buffer_arrives_whole(tmp_path):
    text = "x" * 2 * BUFFER_BYTES_MAX + "\n"
    with (tmp_path / "log").open("wb") as file:
        (buffer := buffer_of(file)).write(text)
        assert buffer.drain(NEVER_S, NEVER_S)
    assert (tmp_path / "log").read_text() == text


def test_the_lines_of_several_threads_stay_whole_and_in_order(tmp_path):
    with (tmp_path / "log").open("wb") as file, ThreadPoolExecutor(4) as pool:
        buffer = buffer_of(file)
        list(pool.map(buffer.writelines, [map(line, range(first, 400, 4)) for first in range(4)]))
        assert buffer.drain(NEVER_S, NEVER_S)
    found = numbers_in((tmp_path / "log").read_text())
    assert sorted(found, key=lambda number: number % 4) == sorted(range(400), key=lambda number: number % 4)


@pytest.mark.parametrize("fault", ["closed pipe", "full disk"])
def test_lines_that_cannot_be_written_are_counted_when_writing_works_again(pipe, tmp_path, fault):
    pipe.reader.close()
    with pipe.writer if fault == "closed pipe" else Path("/dev/full").open("wb") as file:
        buffer = buffer_of(file)
        buffer.writelines(["one\n", "two\nthree\n"])
        assert buffer.drain(NEVER_S, NEVER_S)
        with (tmp_path / "log").open("wb") as sound:
            os.dup2(sound.fileno(), file.fileno())
        buffer.writelines(["four\n", "five\n"])
        assert buffer.drain(NEVER_S, NEVER_S)
    assert ((tmp_path / "log").read_text(), buffer.dropped_lines) == ("dropped 3\nfour\nfive\n", 3)


def test_an_exit_gives_up_on_a_reader_that_never_reads(pipe):
    buffer = buffer_of(pipe.fill().writer)
    buffer.write("last words\n")
    assert not buffer.drain(0.01, NEVER_S)
    pipe.read_until("last words\n")


def test_a_reader_that_is_too_slow_for_the_buffer_gets_its_end(pipe):
    buffer, ended = buffer_of(pipe.fill().writer), threading.Event()
    buffer.writelines(map(line, range(FITTING)))

    def read_slowly():
        while not ended.wait(0.02):
            pipe.read(select.PIPE_BUF)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(read_slowly)
        try:
            eventually(lambda: buffer.drain(0.5, NEVER_S))
        finally:
            ended.set()
    found, kept = numbers_in(pipe.read()), LAST_WORDS_BYTES // LINE_BYTES
    assert (len(found), found[-kept:]) == (FITTING, [*range(FITTING - kept, FITTING)])
    assert found.count(None) == buffer.dropped_lines > 0


PROGRAM = """
import logging, os, sys, threading, warnings
from respraft.logs import log_to_stderr
log_to_stderr()

class Finalized:
    def __init__(self, action):
        self.action = action
    def __del__(self):
        self.action()

logging.info("a record")
print("a print")
print("an error", file=sys.stderr)
warnings.warn("a warning")
thread = threading.Thread(target=lambda: int("a thread"))
thread.start(), thread.join()
Finalized(lambda: int("a finalizer"))
os.close(int(sys.argv[1]))
"""

KINDS = ("a record", "a print", "an error", "a warning", "a thread", "a finalizer")

ENDINGS = {
    "return": "print('last words', end='')",
    "exit": "sys.exit('last words')",
    "exception": "raise ValueError('last words')",
    "fatal error": "from respraft.node.fatal import die; die(70, 'last words')",
    "fork server": "from respraft.worker import fork_server as server; "
    "server.run(server.Settings(1, 1, lambda: int('last words')))",
}


def started(pipe, ending):
    """Return a process that has written to a full pipe in every way, and now runs `ending`."""
    reader, writer = os.pipe()
    words = [sys.executable, "-c", PROGRAM + ending, str(writer)]
    process = subprocess.Popen(words, stdout=pipe.fill().writer, stderr=pipe.writer, pass_fds=[writer])
    os.close(writer)
    has_gone_on = select.select([reader], [], [], 60)[0]
    os.close(reader)
    if not has_gone_on:
        process.kill()
    assert has_gone_on
    return process


@pytest.mark.parametrize("ending", ENDINGS.values(), ids=ENDINGS)
def test_no_kind_of_output_blocks_and_all_arrives_at_each_kind_of_exit(pipe, ending):
    with started(pipe, ending):
        for text in (*KINDS, "last words"):
            pipe.read_until(text)


@pytest.mark.slow
def test_a_process_ends_although_nobody_reads_and_it_prints_until_the_end(pipe):
    ending = "late = Finalized(lambda: print('late', file=sys.stderr) or logging.info('late')); sys.exit(7)"
    assert started(pipe, ending).wait(60) == 7


def output_of(program, **options):
    words = [sys.executable, "-W", "ignore", "-c", f"import logging, os, sys, threading\n{program}"]
    return subprocess.run(words, capture_output=True, text=True, check=True, timeout=60, **options).stderr


LOGGING = "from respraft.logs import log_to_stderr; log_to_stderr()\n"


def test_a_fork_writes_its_own_lines_and_not_those_of_its_parent(pipe):
    ending = "sys.exit(os.wait()[1]) if os.fork() else logging.info('the fork')"
    with started(pipe, ending) as process:
        pipe.read_until("the fork")
        eventually(lambda: pipe.read() and process.poll() == 0)
    assert pipe.read().count("INFO root a record") == 1


def test_a_node_that_has_logged_still_forks_its_fork_server():
    """A new interpreter would share no memory with the node, and would start later."""
    program = """
from respraft.worker.fork_server import Settings
from respraft.worker.launcher import Launcher
logging.info("the node")
Launcher(Settings(os.getpid(), 1 << 30, lambda: "only a fork gets a lambda")).close()
"""
    assert "the node" in output_of(LOGGING + program)


def test_lines_arrive_where_no_thread_can_be_started():
    assert "a line" in output_of(f"{LOGGING}threading.stack_size(1 << 60); logging.info('a line')")


def test_a_line_arrives_after_python_has_ended_its_threads():
    program = "class Late:\n def __del__(self, log=logging.info): log('late')\n"
    program += "late = Late(); logging.info('early')"
    assert re.findall(r"root (\w+)", output_of(LOGGING + program)) == ["early", "late"]


def test_a_process_without_stderr_writes_nothing_into_the_file_that_takes_its_descriptor(tmp_path):
    program = (
        f"import logging\nfile = open('data', 'w'); assert file.fileno() == 2\n{LOGGING}logging.info('x')"
    )
    subprocess.run(["sh", "-c", 'exec "$0" -c "$1" 2>&-', sys.executable, program], cwd=tmp_path, check=True)
    assert (tmp_path / "data").read_text() == ""


def test_the_library_leaves_output_and_logging_to_its_program(tmp_path):
    output_of(f"""
import respraft
from examples.counter import Counter
from tests.integration.ports import free_ports
streams = sys.stdout, sys.stderr
members = [respraft.Member(1, f"127.0.0.1:{{free_ports(1)[0]}}")]
with respraft.Node(Counter(), respraft.Configuration(id=1, directory={str(tmp_path)!r}, members=members)):
    assert (sys.stdout, sys.stderr) == streams and not logging.getLogger().handlers
    assert {THREAD_NAME!r} not in [thread.name for thread in threading.enumerate()]
""")
