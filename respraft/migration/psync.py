"""PSYNC: receives the data and the replication stream of a Redis server, as a replica does.

    this thread                                  Redis
      PSYNC ? -1                           -->
                                           <--   +FULLRESYNC id offset
                                           <--   an RDB file           -> `file`
                                           <--   commands, forever    -> `stream`
      REPLCONF ACK offset, each second     -->

The server drops a replica that receives too slowly. So a thread of its own puts everything into files, and
nothing waits for the cluster that gets the data. After a lost connection the thread asks for the rest.
"""

import time
from pathlib import Path
from threading import Thread
from typing import Final

from respraft.migration.spool import Spool
from respraft.net.client import Connection, Server, ServerFailed, ServerRefused

ACK_S: Final = 1.0
RETRY_S: Final = 1.0
RETRIES_MAX: Final = 30
"""How often to connect again. Redis keeps what a lost replica has missed for some time."""

_LINE_BYTES_MAX: Final = 1000


class Replica:
    def __init__(self, server: Server, directory: Path, *, follows: bool = True) -> None:
        """Connect and ask for the data.

        Args:
            server: The Redis server.
            directory: For the files.
            follows: False: only the RDB file is wanted.

        Raises:
            ServerFailed: The server cannot be reached, or refuses replicas.
        """
        self.file = Spool(directory, "file")
        """The RDB file."""
        self.stream = Spool(directory, "stream")
        """The replication stream that follows it."""
        self._server = server
        self._rest = b""  # Was received, and not used yet.
        self._stopping = not follows
        self._connection = Connection(server)
        reply = self._begin("?", -1)
        if reply[0] != "+FULLRESYNC":
            raise ServerRefused(f"{server.address} does not accept replicas: {' '.join(reply)}")
        self.ids = [reply[1]]
        """The replication ids that the stream has had. A failover adds one."""
        self.offset = int(reply[2])
        """Where the stream begins. Redis counts its bytes."""
        self._received = self.offset
        self._thread = Thread(target=self._run, name="respraft-replica", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """End the connection."""
        self._stopping = True
        self._thread.join(2 * ACK_S)  # It may be in the middle of the file, and ends with the process.
        self._connection.close()

    def _begin(self, replication_id: str, offset: int) -> list[str]:
        """Ask for everything, or for everything from an offset on. Return the parts of the reply."""
        self._rest = b""
        self._connection.demand("REPLCONF", "capa", "psync2")
        self._connection.send_command("PSYNC", replication_id, offset)
        return self._line().split()

    def _line(self) -> str:
        """Return the next line. Redis sends empty lines while it prepares the file."""
        while True:
            line, end, rest = self._rest.partition(b"\n")
            if end:
                self._rest = rest
                if line.strip():
                    return line.decode("utf-8", "replace").strip()
            elif len(line) > _LINE_BYTES_MAX:
                raise ServerRefused(f"{self._server.address} is not a Redis server")
            else:
                self._rest += self._connection.receive()

    def _run(self) -> None:
        try:
            self._receive_file()
            self.file.close()
            if self._stopping:
                self._connection.close()
            while not self._stopping:
                try:
                    self._receive_stream()
                except ServerFailed:
                    self._continue()
        except (ServerFailed, OSError) as error:
            self.file.close(error)
            self.stream.close(error)
        else:
            self.stream.close()

    def _receive_file(self) -> None:
        line = self._line()
        if not line.startswith("$") or not line[1:].isdigit():
            raise ServerRefused(f"{self._server.address} sends no RDB file, but {line[:100]}")
        left = int(line[1:])
        while left:
            data = self._rest or self._connection.receive()
            self.file.append(data[:left])
            left, self._rest = left - len(data[:left]), data[left:]

    def _receive_stream(self) -> None:
        """Receive commands until `close`, or until the connection fails."""
        told_s = 0.0
        while not self._stopping:
            data, self._rest = self._rest or self._connection.receive(ACK_S), b""
            self.stream.append(data)
            self._received += len(data)
            if time.monotonic() - told_s >= ACK_S:
                told_s = time.monotonic()
                self._connection.send_command("REPLCONF", "ACK", self._received)

    def _continue(self) -> None:
        """Connect again, and ask for what is missing."""
        for attempt in range(RETRIES_MAX):
            time.sleep(RETRY_S if attempt else 0)
            try:
                self._connection = Connection(self._server)
                reply = self._begin(self.ids[-1], self._received + 1)
            except ServerRefused:
                raise
            except ServerFailed:
                continue
            if reply[0] != "+CONTINUE":
                raise ServerRefused(
                    f"the connection to {self._server.address} was lost for too long, and Redis no longer "
                    "has what was missed. Start the import again. A larger repl-backlog-size in Redis helps"
                )
            self.ids += [each for each in reply[1:2] if each != self.ids[-1]]
            return
        raise ServerFailed(f"the connection to {self._server.address} was lost and does not come back")
