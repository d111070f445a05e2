"""What the tests of SAVE and SYNC share."""

import io
import os
import signal
from contextlib import contextmanager, suppress

from respraft.rdb.file_reader import Entry, RdbReader
from tests.integration.test_workers import fork_server_of


def keys_in(rdb):
    return {each.key for each in RdbReader(io.BytesIO(rdb), len(rdb)).items() if isinstance(each, Entry)}


def checkpoints_of(cluster):
    return list(cluster.nodes[1].data.glob("checkpoint/*"))


@contextmanager
def exports_held(cluster):
    """An export of node 1 gets its checkpoint, but no worker."""
    os.kill(pid := fork_server_of(cluster), signal.SIGSTOP)
    try:
        yield
    finally:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)
