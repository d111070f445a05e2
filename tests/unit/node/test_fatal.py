"""What a storage error means for the operator."""

import os
import subprocess
import sys

import pytest

from respraft.exit_codes import EXIT_STORAGE_FAILED, EXIT_WRONG
from respraft.node.fatal import start_status, storage_advice
from respraft.storage.interface import StorageFailed


@pytest.mark.parametrize(
    ("text", "status", "advice"),
    [
        ("data directory /data: Permission denied", EXIT_WRONG, "chown"),
        (
            "write 5 to the Raft log in /data/raft failed: Corruption: bad",
            EXIT_STORAGE_FAILED,
            "repair --rejoin",
        ),
        ("write 5 to the Raft log in /data/raft failed: IO error", EXIT_STORAGE_FAILED, "Check the disk"),
    ],
)
def test_a_storage_error_has_an_exit_code_and_advice(text: str, status: int, advice: str) -> None:
    assert start_status(StorageFailed(text)) == status
    assert advice in storage_advice(StorageFailed(text))


FAILING_TIMERS = """
import asyncio, uvloop
from respraft.node.fatal import on_loop_error
from respraft.storage.interface import StorageFailed

def read():
    raise StorageFailed("cannot read from the state database")

async def main():
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(on_loop_error)
    loop.call_soon(lambda: 1 / 0)
    loop.call_soon(read)
    await asyncio.sleep(0)

uvloop.run(main())
"""


def test_a_storage_error_in_any_callback_ends_the_node_and_other_errors_are_logged():
    done = subprocess.run([sys.executable, "-c", FAILING_TIMERS], capture_output=True, text=True)
    assert done.returncode == os.EX_IOERR
    before, _, after = done.stderr.partition("ZeroDivisionError")
    assert "Traceback" in before
    assert "cannot read from the state database. The node stops" in after
    assert "Traceback" not in after
