"""What all applications need: a node to talk to, processes of their own, and notes of the work done."""

import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import redis
from redis.sentinel import Sentinel

from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK

MASTER: Final = "mymaster"
"""The name of the leader in SENTINEL commands."""

PYTHON: Final = (sys.executable, "-m")
"""Begins the command of a Python module."""

NODE_SOURCES: Final = Path(__file__).parent / "node"
"""The programs for Node.js."""

_NOTES: Final = "APPLICATION_NOTES"
_URL: Final = "APPLICATION_URL"


def note(text: object) -> None:
    """Write down that a piece of work was done. The processes of an application call this.

    The notes are in a file and not in respraft, so they are right even where respraft is wrong.
    """
    with Path(os.environ[_NOTES]).open("a", encoding="utf-8") as notes:
        notes.write(f"{text}\n")


def url_of_process() -> str:
    """Return the URL that `Trial.start` gave to this process. It is "" in the process of the tests."""
    return os.environ.get(_URL, "")


def connect(url: str) -> redis.Redis:
    """Return a client of a node, or of whichever node leads if the URL is `Trial.sentinel_url`."""
    if not url.startswith("sentinel:"):
        return redis.Redis.from_url(url)
    ports = [urlsplit(each).port for each in url.split(";")]
    client: redis.Redis = Sentinel([(LOOPBACK, port) for port in ports if port]).master_for(MASTER)
    return client


class Trial:
    """Three nodes and the processes of one application."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster: Final = cluster
        self.node: Final = (cluster.followers() or [cluster.leader()])[0]
        """The application's node. Among several, it does not lead, so that it survives the leader."""
        self.directory: Final = directory
        self._notes = directory / "notes.txt"
        self._notes.touch()
        self._processes: list[subprocess.Popen[bytes]] = []

    @property
    def port(self) -> int:
        """The port of the application's node."""
        return self.cluster.nodes[self.node].client_port

    @property
    def url(self) -> str:
        """The address of the application's node, in the form that most applications take."""
        return self._url(self.node)

    @property
    def urls(self) -> list[str]:
        """The addresses of all living nodes, the leader's last."""
        leader = self.cluster.leader()
        return [self._url(node_id) for node_id in sorted(self.cluster.living(), key=leader.__eq__)]

    @property
    def sentinel_url(self) -> str:
        """The addresses of all nodes, as Celery expects them. Each node answers SENTINEL commands."""
        return ";".join(f"sentinel://{LOOPBACK}:{node.client_port}" for node in self.cluster.nodes.values())

    @property
    def follow_the_leader(self) -> dict[str, str]:
        """The environment of a program that must not use the application's node, but the leader."""
        return {_URL: self.sentinel_url}

    def start(self, *command: str, environment: Mapping[str, str] | None = None) -> subprocess.Popen[bytes]:
        """Start a program in the project's directory. It ends with the test at the latest.

        APPLICATION_NOTES is the file for its notes, and APPLICATION_URL the address of its node.
        """
        own = {_NOTES: str(self._notes), _URL: self.url}
        with self._output.open("ab") as output:
            process = subprocess.Popen(
                command,
                cwd=REPOSITORY,
                env={**os.environ, **own, **(environment or {})},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        self._processes.append(process)
        return process

    def run(self, *command: str, environment: Mapping[str, str] | None = None) -> list[str]:
        """Run a program until it ends well. Return the notes that were written meanwhile."""
        earlier = len(self.notes())
        process = self.start(*command, environment=environment)
        assert process.wait() == 0, f"{command!r} ended with exit code {process.returncode}"
        self._processes.remove(process)
        return self.notes()[earlier:]

    def notes(self) -> list[str]:
        """Return what the application has written down so far."""
        return self._notes.read_text(encoding="utf-8").splitlines()

    def wait_for_notes(self, count: int) -> None:
        """Wait until the application has done so much."""
        eventually(lambda: self.all_run() and len(self.notes()) >= count, what=f"{count} notes")

    def all_run(self) -> bool:
        """Return True, or fail if a process of the application has ended."""
        for process in self._processes:
            assert process.poll() is None, f"{process.args!r} ended with exit code {process.returncode}"
        return True

    def kill_leader(self) -> None:
        """SIGKILL the node that leads."""
        leader = self.cluster.leader()
        assert leader != self.node, "the application's node leads, although no leader was killed"
        self.cluster.kill(leader)

    def output(self) -> str:
        """Return what the application's processes printed."""
        return self._output.read_text(encoding="utf-8", errors="replace") if self._output.exists() else ""

    def close(self) -> None:
        """Kill the application's processes, and those that they started."""
        for process in self._processes:
            with suppress(ProcessLookupError):  # Nobody is left in the group.
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def _url(self, node_id: int) -> str:
        return f"redis://{LOOPBACK}:{self.cluster.nodes[node_id].client_port}/0"

    @property
    def _output(self) -> Path:
        return self.directory / "output.txt"
