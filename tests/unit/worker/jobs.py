"""Jobs for the tests of workers. A worker imports this module, so it imports little."""

import ctypes
import os
import signal
import socket
from pathlib import Path

from respraft.storage.state_batches import Step
from respraft.storage.state_interface import END


def step(puts=None, cleared=()):
    puts = puts or {}
    return Step(iter([(list(puts), list(puts.values()))]), cleared, len(puts), 0)


def rows_of(store):
    return dict(store.iterate(b"", END))


def change(puts, cleared, store):
    """Change rows, and return all rows as they were before."""
    before = rows_of(store)
    store.write_down(step(puts, cleared))
    return before


def drop(low, high, store):
    """Delete a range as the keyspace deletes a large collection."""
    store.write_down(step({}, [(low, high)]))


def delete(keys, store):
    store.write_down(step(dict.fromkeys(keys)))


def echo(value, _store):
    return value


def fail(_store):
    raise KeyError("a defect in a job")


def die(_store):
    os.kill(os.getpid(), signal.SIGKILL)


def hold(path, size, store):
    """Allocate memory in C, send the process id to the socket `path`, and wait until that is closed."""
    libc = ctypes.CDLL(None)
    libc.malloc.restype = ctypes.c_void_p
    ctypes.memset(libc.malloc(size + 1), 1, size)
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        connection.sendall(b"%d" % os.getpid())
        connection.recv(1)
    return rows_of(store)


def fill_the_disk(data_dir, store):
    """Let the table file be a device that is always full."""
    [checkpoint] = Path(data_dir).glob("worker/*/state")
    checkpoint.with_name("changes.sst").symlink_to("/dev/full")
    store.write_down(step({b"a": b"new"}))


def prepare():
    """Load nothing."""
