"""Pipelines commands to a node of respraft, and counts what it refuses.

While the node executes some commands, the next ones are sent, and the replies are read later. So round trips
cost no time.
"""

from collections import Counter, deque
from typing import Final

from respraft.migration.commands import Command
from respraft.net.client import Connection, ServerError, ServerFailed, packed

BATCH_BYTES: Final = 256 << 10
BATCH_COMMANDS: Final = 1000
"""Commands that are sent together. The node executes up to 1024 commands of a connection together."""

BATCHES_MAX: Final = 3
"""Batches that are sent and have no replies yet."""

ARGUMENT_BYTES_MAX: Final = 64 << 20
"""The node closes the connection if a key or a value is longer (`client.bulk_bytes_max`)."""

SHOWN_MAX: Final = 10
"""Refused commands that are named. All are counted."""

_ENDS: Final = frozenset(
    {"BUSY", "CLUSTERDOWN", "LOADING", "NOAUTH", "NOCLUSTER", "NOPERM", "OOM", "TIMEOUT", "READONLY"}
)
"""Errors that say something about the node and not about the command. The next command would fail, too."""


class Target:
    """The node that gets the data. All methods raise ServerFailed if the node does not work."""

    def __init__(self, connection: Connection) -> None:
        """Take an open connection."""
        self.refused: Counter[str] = Counter()
        """How many commands were refused, by their names."""
        self.examples: list[str] = []
        """Some of the refused commands, with the reason."""
        self.database = 0
        self._connection = connection
        self._batch: list[bytes] = []
        self._size = 0
        self._names: list[tuple[bytes, bytes]] = []  # Command and key of the batch.
        self._sent: deque[list[tuple[bytes, bytes]]] = deque()

    def select(self, database: int) -> None:
        """Use another database from now on."""
        if database != self.database:
            self.database = database
            self.send([b"SELECT", database])

    def send(self, command: Command) -> None:
        """Send a command, with the next batch at the latest."""
        names = _bytes(command[0]), _bytes(command[1]) if len(command) > 1 else b""
        if any(isinstance(arg, bytes) and len(arg) > ARGUMENT_BYTES_MAX for arg in command):
            self._note(*names, f"it has a value of more than {ARGUMENT_BYTES_MAX >> 20} MiB")
            return
        data = packed(command)
        self._batch.append(data)
        self._size += len(data)
        self._names.append(names)
        if self._size >= BATCH_BYTES or len(self._batch) >= BATCH_COMMANDS:
            self._flush()

    def finish(self) -> None:
        """Send everything, and wait for all replies."""
        self._flush()
        while self._sent:
            self._read()

    def _flush(self) -> None:
        if not self._batch:
            return
        while len(self._sent) >= BATCHES_MAX:
            self._read()
        self._connection.send(self._batch)
        self._sent.append(self._names)
        self._batch, self._names, self._size = [], [], 0

    def _read(self) -> None:
        for name, key in self._sent.popleft():
            reply = self._connection.reply()
            if isinstance(reply, ServerError):
                self._note(name, key, str(reply))

    def _note(self, command: bytes, key: bytes, error: str) -> None:
        name = command.decode("utf-8", "replace").upper()
        if error.partition(" ")[0] in _ENDS:
            raise ServerFailed(f"{self._connection.server.address} refuses {name}: {error}")
        self.refused[name] += 1
        if len(self.examples) < SHOWN_MAX:
            self.examples.append(f"{name} {key[:50]!r}: {error}")


def _bytes(arg: bytes | int) -> bytes:
    return arg if isinstance(arg, bytes) else b"%d" % arg
