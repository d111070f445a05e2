"""A real redis-server on loopback, with a directory of its own."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import redis

from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports


@contextmanager
def redis_server(directory: Path, *options: str, program: str = "redis-server") -> Iterator[Any]:
    """Run a server that loads `dump.rdb` from its directory. Yield a client."""
    directory.mkdir(parents=True, exist_ok=True)
    (port,) = free_ports(1)
    words = ["--port", str(port), "--dir", str(directory), "--save", "", "--logfile", "redis.log"]
    process = subprocess.Popen([program, *words, "--enable-debug-command", "yes", *options])
    client = redis.Redis(LOOPBACK, port)
    try:
        eventually(lambda: _answers(client), what="redis-server is ready")
        yield client
    finally:
        client.close()
        if process.poll() is None:
            os.kill(process.pid, signal.SIGKILL)
        process.wait()


def port_of(client: Any) -> int:
    """Return the port of the server to which a client is connected."""
    port: int = client.connection_pool.connection_kwargs["port"]
    return port


def _answers(client: Any) -> bool:
    try:
        return bool(client.ping())
    except redis.ConnectionError:
        return False
    except redis.BusyLoadingError:
        return False
