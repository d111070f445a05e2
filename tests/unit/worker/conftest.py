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
    with contextlib.closing(ThreadedStateStore(rocks)) as threaded:
        yield threaded


@pytest.fixture(scope="session")
def processes(tmp_path_factory):
    """Workers that all tests share. They have enough memory."""
    with contextlib.closing(
        ProcessWorkers(tmp_path_factory.mktemp("data"), 1 << 40, jobs.prepare)
    ) as workers:
        yield workers
