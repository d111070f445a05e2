"""A real redis-server to compare with: a process of its own, on a socket file, that keeps nothing."""

import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Final, Self, TypeAlias

import hiredis
import pytest

KeyEvent: TypeAlias = tuple[int, str, bytes]
"""Database, event and key."""

REFERENCE: Final = "redis-server-7.4"
"""The program whose replies respraft must give."""
FROZEN: Final = "redis-server"
"""The same for the feature levels below 3."""

VERSIONS: Final = {REFERENCE: "7.4.", FROZEN: "7.0."}


@contextmanager
def reference(program: str = FROZEN) -> Iterator[RedisServer]:
    """Start one of these programs. Skip the test if it has another version."""
    # Not tmp_path: a socket's path may have 107 bytes.
    with tempfile.TemporaryDirectory() as directory, RedisServer(Path(directory), program) as server:
        if not server.version().startswith(VERSIONS[program]):
            pytest.skip(f"compares with Redis {VERSIONS[program]}x, found {server.version()}")
        yield server


class RedisServer:
    """Runs one command at a time and returns the reply's bytes as they came."""

    def __init__(self, directory: Path, program: str = "redis-server") -> None:
        """Start the server and connect to it; `directory` is short enough for a socket's path."""
        path = directory / "redis.sock"
        options = ["--port", "0", "--unixsocket", str(path), "--save", "", "--appendonly", "no"]
        self._process = subprocess.Popen(
            [program, *options, "--dir", str(directory)], stdout=subprocess.PIPE, text=True
        )
        assert self._process.stdout is not None
        for line in self._process.stdout:
            if "ready to accept connections" in line.lower():
                break
        self._path = path
        self._open()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._disconnect()
        self._process.kill()
        self._process.communicate()

    def run(self, args: list[bytes]) -> bytes:
        """Send one command and return its whole reply."""
        return self.run_all([args])[0]

    def run_all(self, commands: list[list[bytes]]) -> list[bytes]:
        """Send a pipeline and return its replies."""
        self._socket.sendall(b"".join(hiredis.pack_command(tuple(args)) for args in commands))
        return [self._reply() for _ in commands]

    def connect(self) -> socket.socket:
        """Return another connection."""
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(str(self._path))
        return connection

    def key_events(self) -> list[KeyEvent]:
        """Return the keyspace notifications since the last call, in order. The first call subscribes."""
        if self._subscriber is None:
            self.run([b"CONFIG", b"SET", b"notify-keyspace-events", b"EA"])
            self._subscription = self.connect()
            self._subscriber = hiredis.Reader()
            self._subscription.sendall(b"PSUBSCRIBE __keyevent@*\r\n")
        # The reply to PING comes behind the events of all earlier commands.
        self._subscription.sendall(b"PING\r\n")
        events: list[KeyEvent] = []
        while True:
            message = self._subscriber.gets()
            if message is False:
                data = self._subscription.recv(1 << 16)
                assert data, "the subscription is closed"
                self._subscriber.feed(data)
            elif message[0] == b"pmessage":
                database, _, event = message[2].removeprefix(b"__keyevent@").partition(b"__:")
                events.append((int(database), event.decode(), message[3]))
            elif message[0] == b"pong":
                return events

    def version(self) -> str:
        """Return the server's version."""
        info = self.run([b"INFO", b"server"]).decode()
        return info.partition("redis_version:")[2].partition("\r\n")[0]

    def _open(self) -> None:
        self._socket = self.connect()
        self._replies = self._socket.makefile("rb")
        self._subscriber: hiredis.Reader | None = None

    def _disconnect(self) -> None:
        self._replies.close()
        self._socket.close()
        if self._subscriber is not None:
            self._subscription.close()

    def _reply(self) -> bytes:
        line = self._replies.readline()
        assert line, "the connection is closed"
        kind, length = line[:1], line[1:-2]
        if kind in b"$=" and length != b"-1":
            return line + self._replies.read(int(length) + 2)
        if kind in b"*~%" and length != b"-1":
            elements = int(length) * (2 if kind == b"%" else 1)
            return line + b"".join(self._reply() for _ in range(elements))
        return line
