"""Sends commands to a node of respraft in batches, and notes what it refuses.

The next batch is prepared while the node executes one. A node may answer BUSY to some commands of a pipeline
and execute later ones, so a repeated command would change its place. There are two kinds of batches:

- *Independent* commands, each of which replaces another key, are a pipeline. Any of them can be repeated.
- *Ordered* commands are a transaction. The node executes all of them or none. In a sharded cluster, they are
  one transaction for each slot.
"""

import re
import time
from collections import Counter
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from respraft.keyspace.rows.record import DATABASES
from respraft.migration.commands import Command, name_of
from respraft.migration.late_writes import LateWrites
from respraft.migration.omissions import Omissions
from respraft.net.client import Connection, ServerError, ServerFailed, packed

BATCH_BYTES: Final = 256 << 10
BATCH_COMMANDS: Final = 1000
"""The node executes up to 1024 commands of a connection together."""
TRANSACTION_ARGUMENTS: Final = 1500
"""With these, a transaction of the slowest commands is still no long command."""

ARGUMENT_BYTES_MAX: Final = 64 << 20
"""The default of `client.bulk_bytes_max`. The node closes the connection if a key or a value is longer."""

SILENCE_S: Final = 3600.0
"""How long a reply may take. A command of the source may be a long command here."""

RETRY_S: Final = 0.2
BUSY_S: Final = 3600.0
ABSENT_S: Final = 30.0
"""How long a command is repeated while the node is busy, and while it has no leader or is starting."""

_PATIENCE_S: Final = {"BUSY": BUSY_S, "CLUSTERDOWN": ABSENT_S, "LOADING": ABSENT_S, "TRYAGAIN": ABSENT_S}
"""Errors that say that the command was not executed, and that pass."""

_ENDS: Final = frozenset({"MOVED", "NOAUTH", "NOCLUSTER", "NOIMPORT", "NOPERM", "OOM", "TIMEOUT", "READONLY"})
"""Errors that say something about the node and not about the command. The next command would fail, too."""

_DISCARDED: Final = "EXECABORT Transaction discarded because of: "

_MULTI: Final = packed([b"MULTI"])
_EXEC: Final = packed([b"EXEC"])


class _Step(NamedTuple):
    """A command that waits for its reply."""

    database: int
    command: Command
    data: bytes
    counts_as: str
    slot: int = 0


class _Parcel:
    def __init__(self, *, ordered: bool, steps: Sequence[_Step] = ()) -> None:
        self.ordered = ordered
        self.steps = list(steps)
        self.size = self.arguments = 0
        self.sent: list[_Step | None] = []
        """The steps as they were sent. None is a SELECT."""

    @property
    def is_transaction(self) -> bool:
        return self.ordered and len(self.steps) > 1

    def by_slot(self) -> list[_Parcel]:
        """Return parcels that can be repeated independently of each other."""
        if not self.ordered:
            return [self]
        steps: dict[int, list[_Step]] = {}
        for step in self.steps:
            steps.setdefault(step.slot, []).append(step)
        return [_Parcel(ordered=True, steps=own) for own in steps.values()]


class Target:
    """The node that gets the data. All methods raise ServerFailed if the node does not work."""

    databases: Final = range(DATABASES)

    def __init__(self, connection: Connection, beside: Target | None = None) -> None:
        """Take an open connection. `beside`: a node of another group, whose tallies this one shares."""
        self.omissions: Omissions = Omissions() if beside is None else beside.omissions
        self.done: Counter[str] = Counter() if beside is None else beside.done
        """How many commands the node has executed, by their `counts_as`."""
        self.is_touched = False
        """Whether any write was sent."""
        self.wrapper: Command = []
        """Stands in front of the commands whose keys are reprieved (`reprieve.py`)."""
        self.late_writes: LateWrites | None = None
        """Gets each command that the node has executed."""
        self._connection = connection
        self._open = {ordered: _Parcel(ordered=ordered) for ordered in (False, True)}
        self._in_flight: list[_Parcel] = []
        self._selects = False  # The connection may have left database 0.
        limit = connection.ask(
            [b"CONFIG", b"GET", b"proto-max-bulk-len"]
        )  # The user may lack the permission.
        self._argument_bytes_max = int(limit[1]) if isinstance(limit, list) and limit else ARGUMENT_BYTES_MAX

    @property
    def parts(self) -> list[Target]:
        """A target for each group of the cluster, as `Router` has them."""
        return [self]

    def part_of(self, _key: bytes) -> Target:
        return self

    def send(
        self,
        database: int,
        command: Command,
        *,
        ordered: bool,
        reprieved: bool = False,
        counts_as: str = "",
        slot: int = 0,
    ) -> None:
        """See `Destination.send`. Only the commands of one `slot` keep their order."""
        data = packed(self.wrapper + command if reprieved else command)
        step = _Step(database, command, data, counts_as, slot)
        most = self._argument_bytes_max
        if len(step.data) > most and any(isinstance(arg, bytes) and len(arg) > most for arg in command):
            reason = f"it has an element of more than {most} bytes. Raise client.bulk_bytes_max"
            self.omissions.add_refused(database, command, reason)
            return
        # A payload may have an element in every two bytes.
        arguments = len(step.data) // 2 if command[0] == b"RESTORE" else len(command)
        if len(step.data) > BATCH_BYTES or (ordered and arguments > TRANSACTION_ARGUMENTS):
            self._flush(ordered=ordered)  # It goes alone.
        batch = self._open[ordered]
        batch.steps.append(step)
        batch.size += len(step.data)
        batch.arguments += arguments
        is_full = batch.arguments >= TRANSACTION_ARGUMENTS if ordered else len(batch.steps) >= BATCH_COMMANDS
        if is_full or batch.size >= BATCH_BYTES:
            self._flush(ordered=ordered)

    def flush(self) -> None:
        """Send everything."""
        self._flush(ordered=False)
        self._flush(ordered=True)

    def finish(self) -> None:
        """Send everything, and wait for all replies."""
        self.flush()
        self._settle()

    def read(self, database: int, commands: Sequence[Command]) -> list[Any]:
        """Return the replies to some commands that can be repeated, after all that was sent."""
        self.finish()
        batch = _Parcel(ordered=False, steps=[_Step(database, each, packed(each), "") for each in commands])
        began_s = time.monotonic()
        while True:
            self._transmit([batch])
            replies = self._receive(batch)
            errors = [
                pair for pair in zip(batch.steps, replies, strict=True) if isinstance(pair[1], ServerError)
            ]
            if not errors:
                return replies
            if not self._is_passing(*errors[0], began_s):
                raise self._failure(*errors[0])
            time.sleep(RETRY_S)

    def ask(self, command: Command) -> Any:
        """Return the reply to a command without keys, after all that was sent. An error is returned, too."""
        self.finish()
        began_s = time.monotonic()
        while isinstance(reply := self._connection.ask(command), ServerError):
            if time.monotonic() - began_s >= _PATIENCE_S.get(str(reply).partition(" ")[0], 0):
                break
            time.sleep(RETRY_S)
        return reply

    def count_keys(self) -> int:
        """Return the number of keys in all databases; 0 if the user may not ask."""
        reply = self.ask([b"INFO", b"keyspace"])
        return sum(map(int, re.findall(rb":keys=(\d+)", reply))) if isinstance(reply, bytes) else 0

    def is_empty(self) -> bool:
        """Tell whether there certainly is no key. The user needs INFO, or else DBSIZE."""
        size = self.ask([b"DBSIZE"])  # As a read barrier, it brings a follower's INFO up to date.
        if isinstance(reply := self.ask([b"INFO", b"keyspace"]), bytes):
            return not re.search(rb":keys=[1-9]", reply)
        if size != 0 or isinstance(self.ask([b"SELECT", b"1"]), ServerError):
            return bool(size == 0)  # Without SELECT, an import writes only to database 0.
        self._selects = True
        return all(self.read(number, [[b"DBSIZE"]]) == [0] for number in self.databases)

    def _flush(self, *, ordered: bool) -> None:
        batch = self._open[ordered]
        if batch.steps:
            self._settle()
            self._open[ordered], self.is_touched = _Parcel(ordered=ordered), True
            self._in_flight = batch.by_slot()
            self._transmit(self._in_flight)

    def _settle(self) -> None:
        """Wait until each command that was sent is executed or refused."""
        batches, self._in_flight = self._in_flight, []
        self._complete(batches)

    def _complete(self, batches: list[_Parcel]) -> None:
        began_s = time.monotonic()
        while batches:
            received = [
                (batch, self._receive(batch), self._connection.reply() if batch.is_transaction else None)
                for batch in batches
            ]
            sent, batches = sum([len(batch.steps) for batch in batches]), []
            for batch, replies, outcome in received:
                if batch.is_transaction:
                    again = self._after_transaction(batch, replies, outcome, began_s)
                else:
                    again = self._take(batch.steps, replies, began_s)
                if again:
                    batches.append(_Parcel(ordered=batch.ordered, steps=again))
            if sum([len(batch.steps) for batch in batches]) == sent:
                time.sleep(RETRY_S)
            if batches:
                self._transmit(batches)

    def _after_transaction(
        self, batch: _Parcel, queued: list[Any], reply: Any, began_s: float
    ) -> list[_Step]:
        """Take the reply to EXEC. Return the steps to repeat."""
        if isinstance(reply, list):
            for step, own in zip(batch.sent, reply, strict=True):
                if step is not None and self._take([step], [own], began_s):
                    raise self._failure(step, own)  # Later commands were executed.
            return []
        if any(isinstance(own, ServerError) for own in queued):
            return [
                step
                for step, own in zip(batch.steps, queued, strict=True)
                if not isinstance(own, ServerError) or self._take([step], [own], began_s)
            ]
        if self._is_passing(batch.steps[0], reply, began_s):
            return batch.steps
        for step in batch.steps:  # They are too much together, and were undone.
            alone = [_Parcel(ordered=True, steps=[step])]
            self._transmit(alone)
            self._complete(alone)
        return []

    def _take(self, steps: list[_Step], replies: list[Any], began_s: float) -> list[_Step]:
        """Count or note each reply. Return the steps to repeat."""
        again = []
        for step, reply in zip(steps, replies, strict=True):
            if not isinstance(reply, ServerError):
                self.done[step.counts_as] += 1
                if self.late_writes is not None:
                    self.late_writes.note(step.database, step.command, time.time_ns() // 1_000_000)
            elif self._is_passing(step, reply, began_s):
                again.append(step)
            else:
                self.omissions.add_refused(step.database, step.command, str(reply))
        return again

    def _transmit(self, batches: list[_Parcel]) -> None:
        self._connection.send([part for batch in batches for part in self._packed(batch)])

    def _packed(self, batch: _Parcel) -> list[bytes]:
        parts: list[bytes] = []
        batch.sent = []
        database = None if self._selects else 0
        for step in batch.steps:
            if step.database != database:
                database, self._selects = step.database, True
                parts.append(packed([b"SELECT", database]))
                batch.sent.append(None)
            parts.append(step.data)
            batch.sent.append(step)
        return [_MULTI, *parts, _EXEC] if batch.is_transaction else parts

    def _receive(self, batch: _Parcel) -> list[Any]:
        """Return the reply to each step. In a transaction, that says whether it was queued."""
        replies = []
        for step in [None, *batch.sent] if batch.is_transaction else batch.sent:
            reply = self._connection.reply()
            if step is not None:
                replies.append(reply)
            elif isinstance(reply, ServerError):
                raise ServerFailed(f"{self._connection.server.address} refuses MULTI or SELECT: {reply}")
        return replies

    def _is_passing(self, step: _Step, error: ServerError, began_s: float) -> bool:
        """Tell whether to repeat a command. False: the error is about the command."""
        code = str(error).removeprefix(_DISCARDED).partition(" ")[0]
        if code in _ENDS or (code in _PATIENCE_S and time.monotonic() - began_s > _PATIENCE_S[code]):
            raise self._failure(step, error)
        return code in _PATIENCE_S

    def _failure(self, step: _Step, error: ServerError) -> ServerFailed:
        return ServerFailed(f"{self._connection.server.address} refuses {name_of(step.command)}: {error}")
