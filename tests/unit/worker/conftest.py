"""A store on disk, and workers that are processes."""

import contextlib

import pytest

from respraft.storage.state import RocksStateStore
from respraft.storage.state_thread import ThreadedStateStore
from respraft.worker.processes import ProcessWorkers
from tests.unit.worker import jobs


@pytest.fixture
def store(tmp_path):
    rocks = RocksStateStore(tmp_path / "state", write_buffer_bytes=8 << 20, block_cache_bytes=1 << 20)
    rocks.reclaimer.start(print)
    with contextlib.closing(ThreadedStateStore(rocks)) as threaded:
        yield threaded


@pytest.fixture(scope="module")
def data_dir(tmp_path_factory):
    return tmp_path_factory.mktemp("data")


@pytest.fixture(scope="module")
def processes(data_dir):
    """Workers that all tests share. They have enough memory."""
    with contextlib.closing(ProcessWorkers(data_dir, 1 << 40, jobs.prepare)) as workers:
        yield workers
