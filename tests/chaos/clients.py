"""Clients on real sockets. They send bundles of commands to any node, and record each reply.

After some hundred commands, clients change to new keys, so that the history of each key is short enough for
the check. One counter, and a pair of keys that only MSET writes, stay for the whole round.
"""

import itertools
import random
import socket
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final, Protocol

import hiredis

from tests.integration.cluster import NodeProcess
from tests.integration.ports import LOOPBACK
from tests.simulation.linearizability import Operation
from tests.simulation.model import Reply

Command = tuple[bytes, ...]

NOT_EXECUTED: Final = ("CLUSTERDOWN", "BUSY", "LOADING", "NOCLUSTER", "OOM")
"""Error codes which promise that the command did nothing."""
UNKNOWN: Final = "TIMEOUT"
_DISCARDED: Final = "EXECABORT Transaction discarded because of: "

REPLY_S: Final = 12.0
"""A running node answers within this time in any case: the timeouts in the node are 8 s together."""
PATIENCE_S: Final = 120.0
"""Something that takes longer than this, even on a busy machine, counts as never done."""
ELECTION_S: Final = 0.5
"""The shortest election timeout by default."""
CONNECT_S: Final = 2.0
RECONNECT_S: Final = 0.05
OPERATIONS_PER_KEY: Final = 150
KINDS: Final = (b"r", b"r", b"c", b"e", b"e", b"l")
"""Registers, a counter, keys that expire, a lock: one of each generation."""
TOTAL: Final = b"total"
PAIR: Final = (b"{pair}:a", b"{pair}:b")


def code_of(reply: object) -> str:
    """Return the code of an error, or "ok". A transaction that a full disk has refused has the code OOM."""
    if not isinstance(reply, hiredis.ReplyError):
        return "ok"
    return "OOM" if str(reply).startswith(f"{_DISCARDED}OOM ") else str(reply).partition(" ")[0]


def as_a_whole(reply: object) -> object:
    """Return the reply to EXEC. A full disk must refuse all of a transaction, or nothing."""
    refusals = [each for each in reply if code_of(each) == "OOM"] if isinstance(reply, list) else []
    assert not refusals, f"a full disk refused a part of a transaction: {reply}"
    return reply


@dataclass(slots=True)
class Record:
    """What all clients know. Lists only grow, and appending is atomic."""

    operations: list[Operation] = field(default_factory=list)
    total_replies: dict[int, list[int]] = field(default_factory=lambda: defaultdict(list))  # By client.
    total_unknown: int = 0
    pairs: list[tuple[Reply, ...]] = field(default_factory=list)
    codes: Counter[str] = field(default_factory=Counter)
    anomalies: list[str] = field(default_factory=list)
    """What is wrong even if the machine is busy."""
    late: list[str] = field(default_factory=list)
    """What took longer than it should. A busy machine may be the reason."""
    stall_s: float = 4 * ELECTION_S
    """Without a fault, a client waits at most this long: two election timeouts, each of maximum length."""
    slot_s: float = 1.0
    latencies_s: dict[int, list[float]] = field(default_factory=lambda: defaultdict(list))
    """How long each reply took, by the slot of `slot_s` seconds in which it came."""
    waits_s: dict[str, float] = field(default_factory=lambda: defaultdict(float))
    """The longest time that a client waited after the end of a fault, by the name of the fault."""
    stamps: itertools.count[int] = field(default_factory=itertools.count)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def keys(self) -> list[bytes]:
        """Return the keys of the generation that is under way, and of the one before for a while."""
        generation, rest = divmod(len(self.operations), OPERATIONS_PER_KEY * len(KINDS))
        late = rest < 2 * len(KINDS) and generation
        return [b"%s%d:%d" % (kind, place, generation - bool(late)) for place, kind in enumerate(KINDS)]


class Places(Protocol):
    """Which nodes there are for clients."""

    last_fault: str

    def serving(self) -> list[NodeProcess]:
        """Return the nodes that are meant to serve, whether or not they do."""

    def disturbances(self, node: NodeProcess) -> int:
        """Return a number that stays the same until the next fault at this node."""

    def well_for_s(self) -> float:
        """Return the time since the end of the last fault."""


class Connection:
    """One socket. Whatever ends it is an OSError."""

    def __init__(self, port: int, timeout_s: float = REPLY_S) -> None:
        self._socket = socket.create_connection((LOOPBACK, port), CONNECT_S)
        self._socket.settimeout(timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = hiredis.Reader()

    def send(self, commands: list[Command]) -> None:
        """Send the commands in one piece."""
        self._socket.sendall(b"".join(hiredis.pack_command(command) for command in commands))  # type: ignore[arg-type]

    def receive(self) -> object:
        """Return the next reply; an error is a `hiredis.ReplyError`."""
        while (reply := self._reader.gets()) is False:
            data = self._socket.recv(1 << 16)
            if not data:
                raise ConnectionResetError("closed by the node")
            self._reader.feed(data)
        return reply

    def close(self) -> None:
        self._socket.close()


class Client(threading.Thread):
    """Sends bundles until told to stop; after an error it goes to another node."""

    reply_s = REPLY_S

    def __init__(self, number: int, places: Places, record: Record, seed: int, think_s: float) -> None:
        super().__init__(name=f"client-{number}", daemon=True)
        self._number = number
        self._places = places
        self._record = record
        self._rng = random.Random(seed)
        self._think_s = think_s
        self._stopping = threading.Event()
        self._connection: Connection | None = None
        self._node: NodeProcess | None = None
        self._well = 0  # What `disturbances` said when the connection was known to stand.
        self._values = 0
        self._late_bundle_s = 0.0

    def stop(self) -> None:
        """End behind the bundle under way."""
        self._stopping.set()

    def run(self) -> None:
        """Work until the end. A mistake that a client notices is an anomaly."""
        try:
            self._work()
        except Exception as error:
            self._record.anomalies.append(f"{self.name}: {type(error).__name__}: {error}")
        finally:
            self._close()

    def _work(self) -> None:
        while not self._stopping.wait(self._rng.random() * self._think_s):
            if self._connection is None or self._rng.random() < 0.02:
                self._connect()
            if self._connection is not None:
                self._bundle(self._connection)

    def _connect(self) -> None:
        self._close()
        self._node = self._choose()
        self._well = self._places.disturbances(self._node)
        try:
            self._connection = Connection(self._node.client_port, self.reply_s)
        except OSError:
            self._stopping.wait(RECONNECT_S)

    def _choose(self) -> NodeProcess:
        return self._rng.choice(self._places.serving())

    def _close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    def _bundle(self, connection: Connection) -> None:
        """Send some commands and account for each reply."""
        commands = [self._command() for _ in range(self._rng.choice((1, 1, 1, 2, 5)))]
        last: dict[bytes, Operation] = {}
        operations = [self._operations(command, last) for command in commands]
        answered = 0
        for reply in self._exchange(connection, commands):
            self._told(commands[answered], operations[answered], reply)
            answered += 1
        for command, parts in zip(commands[answered:], operations[answered:], strict=True):
            self._unknown(command, parts)

    def _exchange(
        self, connection: Connection, commands: list[Command], *, waits: bool = False
    ) -> Iterator[object]:
        """Send commands in one piece, and yield the replies. If the connection ends, some are missing.

        `waits`: the commands wait for something to happen, so they may take any time.
        """
        assert self._node is not None
        sent, sent_s = self._places.disturbances(self._node), time.monotonic()
        answered = 0
        try:
            connection.send(commands)
            for command in commands:
                reply = connection.receive()
                answered += 1
                if not waits:
                    self._in_time(command, sent_s)
                yield reply
        except OSError as error:
            since = sent if isinstance(error, TimeoutError) else self._well
            after_fault = self._places.well_for_s() < time.monotonic() - sent_s + REPLY_S
            if waits and after_fault and not isinstance(error, TimeoutError):
                self._stopping.wait(RECONNECT_S)  # A node without a quorum closes its waiting clients.
            elif self._places.disturbances(self._node) == since:
                noticed = self._record.late if isinstance(error, TimeoutError) else self._record.anomalies
                noticed.append(
                    f"client {self._number} at node {self._node.node_id}, which nobody had touched: "
                    f"{error!r} after {time.monotonic() - sent_s:.1f} s, at {commands[answered]!r:.200}"
                )
            self._close()
        else:
            self._well = sent

    def _in_time(self, command: Command, sent_s: float) -> None:
        """However long a fault makes a client wait: soon after its end there is a leader, who answers."""
        now_s = time.monotonic()
        self._record.latencies_s[int(now_s / self._record.slot_s)].append(now_s - sent_s)
        waited_s = min(now_s - sent_s, self._places.well_for_s())
        after = self._places.last_fault
        self._record.waits_s[after] = max(waited_s, self._record.waits_s[after])
        if waited_s > self._record.stall_s and self._late_bundle_s != sent_s:
            self._late_bundle_s = sent_s  # The other replies of the bundle are as late.
            self._record.late.append(
                f"{time.strftime('%T')} {self.name} at node {self._node and self._node.node_id}: "
                f"{command[0].decode()} waited {waited_s:.1f} s while all was well, after {after}"
            )

    def _told(self, command: Command, parts: list[Operation], reply: object) -> None:
        record = self._record
        executed = self._executed(command, reply)
        if executed is None:
            self._unknown(command, parts)
        if not executed:
            return
        if command == (b"INCR", TOTAL):
            assert isinstance(reply, int)
            record.total_replies[self._number].append(reply)
        elif command == (b"MGET", *PAIR):
            assert isinstance(reply, list)
            record.pairs.append(tuple(reply))
        elif parts:
            replies: list[Any] = (
                reply if command[0] == b"MGET" and isinstance(reply, list) else [reply] * len(parts)
            )
            for operation, each in zip(parts, replies, strict=True):
                operation.returned, operation.reply = next(record.stamps), each
            record.operations.extend(parts)

    def _executed(self, command: Command, reply: object) -> bool | None:
        """Tell by its reply whether a command was executed. None: nobody knows."""
        record = self._record
        code = code_of(reply)
        record.codes[code] += 1
        if code in (UNKNOWN, "ok"):
            return None if code == UNKNOWN else True
        if code not in NOT_EXECUTED:
            record.anomalies.append(f"{command!r} at node {self._node and self._node.node_id}: {reply}")
        if code == "NOCLUSTER":
            self._close()
        return False

    def _unknown(self, command: Command, parts: list[Operation]) -> None:
        if command == (b"INCR", TOTAL):
            with self._record.lock:
                self._record.total_unknown += 1
        self._record.operations.extend(each for each in parts if each.command[0] != b"GET")

    def _operations(self, command: Command, last: dict[bytes, Operation]) -> list[Operation]:
        """What a command does, key by key. `last` has what its bundle did before.

        Keys that last are judged otherwise.
        """
        name, *rest = command
        if command == (b"INCR", TOTAL) or PAIR[0] in command:
            return []
        if name == b"MGET":
            singles: list[Command] = [(b"GET", key) for key in rest]
        elif name == b"MSET":
            singles = [(b"SET", key, value) for key, value in zip(rest[::2], rest[1::2], strict=True)]
        else:
            singles = [command]
        operations = []
        for single in singles:
            operation = Operation(single, next(self._record.stamps), last.get(single[1]))
            last[single[1]] = operation
            operations.append(operation)
        return operations

    def _command(self) -> Command:
        rng = self._rng
        self._values += 1
        value = b"<%d.%d>" % (self._number, self._values)
        keys = self._record.keys()
        key, kind = rng.choice(keys), rng.random()
        if kind < 0.08:
            return (b"INCR", TOTAL)
        if kind < 0.12:
            return (b"MSET", PAIR[0], value, PAIR[1], value) if rng.random() < 0.5 else (b"MGET", *PAIR)
        if kind < 0.15:
            return (b"MGET", *keys)
        if kind < 0.18:
            return (b"MSET", keys[0], value, keys[1], value)
        if kind < 0.40:
            return (b"GET", key)
        if key.startswith(b"c"):
            return (b"INCR", key)
        if key.startswith(b"l"):
            lock = (b"SET", key, value, b"NX")
            return rng.choice((lock, (b"SETNX", key, value), (b"DEL", key, value)))
        if key.startswith(b"e") and rng.random() < 0.6:
            return (b"SET", key, value, b"PX", b"%d" % rng.choice((20, 100, 400)))
        return rng.choice(
            (
                (b"SET", key, value),
                (b"SET", key, value, b"XX"),
                (b"SET", key, value, b"GET"),
                (b"GETSET", key, value),
                (b"APPEND", key, value),
                (b"DEL", key, value),  # No key has a value's name, so this removes one key at most.
            )
        )
