"""The same conversation with redis-server and with a cluster gives the same replies.

A conversation is text. Each line is what one connection does:

    A SET key value        connection A sends a command and reads its reply
    A> BLPOP queue 0       A sends a command, and reads nothing yet
    A> PING | PING         A sends two commands in one piece
    A<                     A reads the next reply or message
    A<~                    the same, but only the kind of the reply counts, or the first word of an error
    A!                     A closes its connection
    = 2                    wait until two clients are blocked

Connections begin when they are first named.
"""

import shlex
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Final

import hiredis
import pytest

from tests.integration.eventually import eventually

TIMEOUT_S: Final = 60.0

SCRIPTS: Final = Path(__file__).with_name("wire")


class Connection:
    """One connection to a server."""

    def __init__(self, stream: socket.socket) -> None:
        stream.settimeout(TIMEOUT_S)
        self._stream = stream
        self._reader = hiredis.Reader(notEnoughData=Ellipsis)

    def send(self, text: str) -> None:
        """Send commands in one piece."""
        self.send_all([_words(command) for command in text.split(" | ")])

    def send_all(self, commands: list[list[bytes]]) -> None:
        """Send commands in one piece."""
        self._stream.sendall(b"".join(map(_packed, commands)))

    def close(self) -> None:
        """Disconnect."""
        self._stream.close()

    def read(self) -> Any:
        """Return the next reply. An error is its text."""
        while (reply := self._reader.gets()) is Ellipsis:
            try:
                data = self._stream.recv(65536)
            except ConnectionResetError:
                data = b""
            if not data:
                return "the connection is closed"
            self._reader.feed(data)
        return _plain(reply)


def blocks() -> list[Any]:
    """Return all conversations, each as a parameter of a test."""
    texts = [path.read_text(encoding="ascii") for path in sorted(SCRIPTS.glob("*.txt"))]
    return [
        pytest.param(block.splitlines()[1:], id=block.splitlines()[0].removeprefix("# "))
        for text in texts
        for block in text.strip().split("\n\n")
    ]


def replies(lines: list[str], connect: Callable[[], socket.socket]) -> Iterator[tuple[str, Any]]:
    """Hold a conversation; yield each line that reads something, with what was read."""
    connections: dict[str, Connection] = {}
    with ExitStack() as stack:
        for line in lines:
            who, _, command = line.partition(" ")
            name = who.rstrip("<>~!")
            if name not in connections:
                connections[name] = Connection(stack.enter_context(connect()))
            if name == "=":
                text = b"blocked_clients:%d\r" % int(command)
                eventually(partial(_shows, connections[name], text), TIMEOUT_S, what=line)
                continue
            if who.endswith("!"):
                connections.pop(name).close()
                continue
            if command:
                connections[name].send(command)
            if not who.endswith(">"):
                reply = connections[name].read()
                yield line, _kind(reply) if who.endswith("~") else reply


def _kind(reply: Any) -> str:
    return " ".join(reply.split()[:2]) if isinstance(reply, str) else type(reply).__name__


def _shows(connection: Connection, text: bytes) -> bool:
    """Tell whether INFO clients has a line."""
    connection.send("INFO clients")
    return text in connection.read()


def _words(command: str) -> list[bytes]:
    return [word.encode().decode("unicode_escape").encode("latin-1") for word in shlex.split(command)]


def _packed(words: list[bytes]) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join([b"$%d\r\n%b\r\n" % (len(word), word) for word in words])


def _plain(reply: Any) -> Any:
    if isinstance(reply, list):
        return [_plain(one) for one in reply]
    return f"error: {reply}" if isinstance(reply, hiredis.ReplyError) else reply
