"""PSYNC: receives the data and the replication stream of a Redis server, as a replica does.

    this thread                                  Redis
      PSYNC ? -1                           -->
                                           <--   +FULLRESYNC id offset
                                           <--   an RDB file           -> `file`
                                           <--   commands, forever    -> `stream`
      REPLCONF ACK offset                  -->   each second, and after each REPLCONF GETACK

The server drops a replica that receives too slowly. So a thread of its own puts everything into files, and
nothing waits for the cluster that gets the data. After a lost connection or a failover, the thread asks the
present master for the rest.
"""

import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from threading import Event, Lock, Thread
from typing import Final

import hiredis

from respraft.migration.importer import NO_DATA
from respraft.migration.source import Shard, SourceChanged, refusal
from respraft.migration.spool import Spool
from respraft.net.client import Connection, Server, ServerError, ServerFailed, ServerRefused, packed

ACK_S: Final = 1.0
FIRST_ACK_S: Final = 0.05
"""In the first second. After a diskless sync, the stream begins with an ACK that finds the sync ended."""

POLL_S: Final = 0.2
"""How soon the thread notices `close` and a failover."""

RETRY_S: Final = 0.5

MARK_MS: Final = 100
"""The precision of `executed_ms`."""

TAIL_BYTES: Final = 64 << 10
"""How much of the stream's end a failover may lose, if that has changed no data."""

_LINE_BYTES_MAX: Final = 1000
_VALKEY_VERSION: Final = "9.1.0"
"""Valkey chooses the RDB version of a diskless sync by it. An older one cannot hold the TTLs of fields."""
_EOF: Final = "$EOF:"
_GETACK: Final = b"\r\nGETACK\r\n"
"""A value may contain this, too. A surplus ACK does no harm."""


class Replica:
    def __init__(self, shard: Shard, directory: Path, *, follows: bool = True) -> None:
        """Connect and ask for the data. `wait` comes next.

        Args:
            shard: Its master is asked.
            directory: For the files.
            follows: False: only the RDB file is wanted.

        Raises:
            ServerFailed: The server cannot be reached.
        """
        self.shard = shard
        self.file = Spool(directory, "file")
        """The RDB file."""
        self.stream = Spool(directory, "stream")
        """The replication stream that follows it."""
        self.ids: list[str] = []
        """The replication ids that the stream has had. A failover adds one."""
        self.offset = self._received = 0
        """Where the stream begins. Redis counts its bytes."""
        self.surplus = 0
        """Bytes of `stream` that the present master never had. Add them to its offsets."""
        self._tail = bytearray()
        self._follows = follows
        self._server = shard.server
        self._rest = b""  # Was received, and not used yet.
        self._marks: deque[tuple[int, int]] = deque()  # Redis had reached an offset by a Unix time.
        self._marking = Lock()
        self._error: Exception | None = None
        self._begun, self._has_file, self._stopping = Event(), Event(), Event()
        self._connection = Connection(self._server)
        self._thread = Thread(target=self._run, name="respraft-replica", daemon=True)
        self._thread.start()

    def wait(self) -> None:
        """Wait until the server has begun its snapshot. Raises ServerFailed if it refuses replicas."""
        self._begun.wait()
        if self._error is not None and not self.ids:
            raise self._error

    def close(self) -> None:
        """End the connection."""
        self._stopping.set()
        self._thread.join(2 * ACK_S)  # It may be in the middle of the file, and ends with the process.
        self._connection.close()

    def executed_ms(self, offset: int) -> int:
        """Return a Unix time by which a source with relative TTLs had reached an offset. Offsets ascend."""
        with self._marking:
            while self._marks and self._marks[0][0] < offset:
                self._marks.popleft()
            return self._marks[0][1] if self._marks else time.time_ns() // 1_000_000

    def _begin(self, replication_id: str, offset: int) -> list[str]:
        """Ask for everything, or for everything from an offset on. Return the parts of the reply."""
        self._rest = b""
        reply = self._connection.ask(["REPLCONF", "capa", "eof", "capa", "psync2"])
        if isinstance(reply, ServerError):
            raise refusal(self._server, ["REPLCONF"], reply)
        self._connection.ask(["REPLCONF", "version", _VALKEY_VERSION])  # Redis refuses this.
        if not self._follows:  # The server then buffers no commands. One before Redis 6.2 refuses this.
            self._connection.ask(["REPLCONF", "rdb-only", 1])
        self._connection.send_command("PSYNC", replication_id, offset)
        line = self._line()
        words = line.split()
        if words[0] != "+CONTINUE" and not (words[0] == "+FULLRESYNC" and words[-1].isdigit()):
            raise refusal(self._server, ["PSYNC"], ServerError(line.removeprefix("-")))
        return words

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
            reply = self._begin("?", -1)
            if len(reply) != 3:
                raise refusal(self._server, ["PSYNC"], ServerError(" ".join(reply)))
            self.offset = self._received = int(reply[2])
            self.ids.append(reply[1])
            self._begun.set()
            if self._follows and self.shard.source.has_relative_ttls:
                Thread(target=self._mark_during_file, name="respraft-offsets", daemon=True).start()
            self._receive_file()
            self.file.close()
            self._has_file.set()
            while self._follows and not self._stopping.is_set():
                with suppress(ServerFailed):
                    self._receive_stream()
                self._continue()
        except (ServerFailed, OSError) as error:
            self._error = error
        finally:
            self._connection.close()
            self.file.close(None if self._has_file.is_set() else self._error)
            self.stream.close(self._error)
            self._has_file.set()
            self._begun.set()

    def _receive_file(self) -> None:
        try:
            line = self._line()
            if line.startswith(_EOF) and line != _EOF:
                self._receive_until(line.removeprefix(_EOF).encode())
            elif line.startswith("$") and line[1:].isdigit():
                self._receive_bytes(int(line[1:]))
            else:
                raise ServerFailed(f"it sends {line[:100]}")
        except ServerFailed as error:
            raise ServerFailed(
                f"the snapshot of {self._server.address} has not arrived: {error}. Its log has the reason, "
                "such as a failed BGSAVE or the client-output-buffer-limit of replicas"
            ) from error

    def _receive_bytes(self, left: int) -> None:
        while left:
            data = self._rest or self._connection.receive()
            self.file.append(data[:left])
            left, self._rest = left - len(data[:left]), data[left:]

    def _receive_until(self, mark: bytes) -> None:
        """Receive the file of a diskless sync, whose size the server does not know."""
        data = self._rest
        while (end := data.find(mark)) < 0:
            self.file.append(data[: -len(mark)])
            data = data[-len(mark) :] + self._connection.receive()
        self.file.append(data[:end])
        self._rest = data[end + len(mark) :]

    def _receive_stream(self) -> None:
        """Receive commands until `close` or a failover, or until the connection fails."""
        began_s = due_s = time.monotonic()
        tail = self._tail
        while not self._stopping.is_set() and self._server is self.shard.server:
            wait_s = min(POLL_S, max(0.0, due_s - time.monotonic()))
            data, self._rest = self._rest or self._connection.receive(wait_s), b""
            self._received += len(data)
            self._mark(self._received)
            self.stream.append(data)
            del tail[:-TAIL_BYTES]
            tail += data
            # The last argument of a GETACK may come later. WAIT needs only the commands before it.
            if tail.find(_GETACK, -len(data) - len(_GETACK) + 1) >= 0 or time.monotonic() >= due_s:
                self._connection.send_command("REPLCONF", "ACK", self._received)
                now_s = time.monotonic()
                due_s = now_s + (FIRST_ACK_S if now_s < began_s + ACK_S else ACK_S)

    def _mark(self, offset: int) -> None:
        if self.shard.source.has_relative_ttls:
            now_ms, marks, offset = time.time_ns() // 1_000_000, self._marks, offset + self.surplus
            with self._marking:
                if not marks or marks[-1][0] < offset:
                    if len(marks) > 1 and now_ms - marks[-2][1] < MARK_MS:
                        marks.pop()
                    marks.append((offset, now_ms))

    def _mark_during_file(self) -> None:
        """The server keeps its commands until it has sent the file, so they arrive late."""
        while not self._has_file.wait(MARK_MS / 1000) and not self._stopping.is_set():
            with suppress(ServerFailed):
                self._mark(int(self.shard.source.replication(self._server)["master_repl_offset"]))

    def _continue(self) -> None:
        """Connect to the present master, and ask for what is missing."""
        source, lost = self.shard.source, self._server.address
        end_s = time.monotonic() + source.absent_s
        while not self._stopping.is_set():
            try:
                self._reconnect()
                return
            except SourceChanged:
                raise
            except ServerFailed as error:
                if time.monotonic() > end_s:
                    raise ServerFailed(f"the connection to {lost} was lost: {error}") from error
            self._stopping.wait(RETRY_S)

    def _reconnect(self) -> None:
        self._connection.close()
        with suppress(ServerFailed):  # It may be about another shard. The follower reports it.
            self.shard.source.refresh()
        self._server = server = self.shard.server
        self._connection = Connection(server)
        info = self.shard.source.replication(server)  # A PSYNC that cannot continue costs it a snapshot.
        if info.get("master_replid2") == self.ids[-1]:
            self._drop_tail(int(info["second_repl_offset"]) - 1)
        elif info.get("master_replid", self.ids[-1]) != self.ids[-1]:
            raise history_lost(server)
        reply = self._begin(self.ids[-1], self._received + 1)
        if reply[0] != "+CONTINUE":
            raise SourceChanged(
                f"the connection to {server.address} was lost for too long, and it no longer has what was "
                "missed. A larger repl-backlog-size there helps"
            )
        self.ids += [each for each in reply[1:2] if each != self.ids[-1]]

    def _drop_tail(self, offset: int) -> None:
        """Go back to where a replica was promoted. Its old master has gone on with pings and messages."""
        if (count := self._received - offset) <= 0:
            return
        requests, harmless = hiredis.Reader(), 0
        requests.feed(bytes(self._tail[-count:]))
        with suppress(hiredis.ProtocolError):
            while isinstance(args := requests.gets(), list) and args[0].upper() in (*NO_DATA, b"SELECT"):
                harmless += len(packed(args))
        if harmless != count:
            raise history_lost(self._server)
        del self._tail[-count:]
        self._received, self.surplus = offset, self.surplus + count


def history_lost(server: Server) -> SourceChanged:
    """Return the error for a server that lacks commands which were received from it or its predecessor."""
    return SourceChanged(
        f"{server.address} no longer has the data that was copied: it has restarted, a failover has lost "
        "writes, or the address leads to several servers"
    )
