"""A keyspace to try commands on: the machine over a store in memory, and a clock that a test turns."""

import random
import re
import shlex

from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.catalog.definition import Kind
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import ALL_EFFECTS
from respraft.engine.state_machine import CACHE_BYTES_MAX, KeyspaceMachine
from respraft.keyspace.rows.record import (
    NO_EXPIRE_TIME,
    RECORDS,
    count_key,
    encode_counts,
    encode_record,
    placed,
    prefix_of,
)
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.server.commands.table import COMMANDS
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import apply_entry

NOON_MS = 1_700_000_000_000
"""When the clock of a keyspace starts unless a test says otherwise."""

OTHER_TYPE = 0x0E
"""A record type that is no string, and none that will come."""


def split(line: str) -> list[bytes]:
    """Return the words of a command that is written as in redis-cli, quotes included."""
    if re.search(r"""['"\\\v\f]""", line):  # `shlex` is slow, and other lines do not need it.
        return [word.encode("latin-1") for word in shlex.split(line)]
    return line.encode("latin-1").split()


class Keyspace:
    """Runs one command at a time, as a client with nobody else around would see it.

    It has the newest feature level. `machine.use_level` sets another one.
    """

    def __init__(
        self, now_ms: int = NOON_MS, *, other_type: bytes | None = None, cache_bytes: int = CACHE_BYTES_MAX
    ) -> None:
        """Start empty, or with one key in database 0 that is of another type than the commands here know."""
        self.now_ms = now_ms
        self._store = MemoryStateStore()
        if other_type is not None:
            record = encode_record(OTHER_TYPE, NO_EXPIRE_TIME, 1, b"")
            self._store.write(
                {prefix_of(RECORDS, 0) + placed(other_type): record, count_key(0): encode_counts(1, 0)}
            )
        self.machine = KeyspaceMachine(
            self._store, lookup=lookup, rng=random.Random(0), read_bytes_max=cache_bytes
        )
        self.machine.use_level(FEATURE_LEVEL)
        self.machine.want_effects(ALL_EFFECTS)
        self.effects: list[KeyEffect] = []
        """Of all commands so far."""
        self._index = 0

    def run(self, args: list[bytes], database: int = 0) -> Reply:
        """Run a command as a server would: refuse it, apply it, or read; LOCAL ones are not for here."""
        spec = COMMANDS.check(args)
        if isinstance(spec, ReplyError):
            return spec
        assert spec.kind is not Kind.LOCAL
        if spec.kind is Kind.WRITE:
            return self.apply(args, database)
        self._index += 1
        if self._index % 2 == 0:
            return self.read(args, database)
        # A read that waits for a batch of its own clients runs inside it.
        (reply,) = self.machine.apply(CommittedBatch(self._index, self.now_ms, [], [], [(0, database, args)]))
        self.machine.commit({})
        return reply

    def read(self, args: list[bytes], database: int = 0) -> Reply:
        """Run a read outside of the log."""
        due = self.machine.read([(database, args)], self.now_ms, self.now_ms)
        assert due is not None
        (reply,) = due
        return reply

    def apply(self, args: list[bytes], database: int = 0) -> Reply:
        """Run a command that is in the log."""
        (reply,) = self.apply_all([args], database)
        return reply

    def apply_all(self, commands: list[list[bytes]], database: int = 0) -> list[Reply]:
        """Run the commands of one log entry."""
        self._index += 1
        replies, effects = apply_entry(self.machine, self._index, self.now_ms, commands, database)
        self.effects += effects
        return replies

    def __call__(self, line: str, database: int = 0) -> Reply:
        """Run a command that is written as in redis-cli, quotes included."""
        return self.run(split(line), database)

    def pass_entry(self) -> None:
        """Apply an entry without commands, after which keys expire and indexes are built."""
        self._index += 1
        self.machine.expire(self._index, self.now_ms)
        self.effects += self.machine.commit({})

    def run_long_upkeep(self) -> bool:
        """Apply the write that a leader would propose now. Return whether there is one."""
        due = self.machine.long_upkeep()
        if due is not None:
            self.apply(due[1], due[0])
        return due is not None

    def finish_upkeep(self) -> int:
        """Apply entries until no upkeep is due. Return how many were long."""
        count = 0
        for _ in range(1000):
            self.pass_entry()
            if self.run_long_upkeep():
                count += 1
            elif (due_ms := self.machine.next_upkeep()) is None or due_ms > self.now_ms:
                return count
        raise AssertionError("upkeep does not end")

    def rows(self) -> dict[bytes, bytes]:
        """Return all that a flush stores."""
        self.machine.flush()
        return dict(self._store.iterate(b"", b"\xff"))

    def restart(self) -> None:
        """Go on with what a flush has stored."""
        self.machine.flush()
        self.machine.restore(self._store)

    def refusal(self, line: str) -> str:
        """Run a command that must be refused; return the error's text with its code."""
        reply = self(line)
        assert isinstance(reply, ReplyError)
        return str(reply)
