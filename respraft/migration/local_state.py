"""The destination of an import into a state of this process. Nothing expires there.

A small value of an RDB file goes straight to the code behind RESTORE. Everything else comes as commands.
"""

import random
from collections.abc import Iterable, Iterator
from typing import Final

from respraft.byte_strings import total_length
from respraft.commands.registry import lookup
from respraft.commands.types.table import TYPES, type_of_payload
from respraft.compat import CURRENT
from respraft.engine.command_stats import Meter
from respraft.engine.context import Context
from respraft.engine.executor import Executor
from respraft.json.text import normalized
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.record import DATABASES, JSON, STREAM
from respraft.migration.commands import TEXT_BYTES_MAX, Command
from respraft.migration.omissions import Omissions
from respraft.migration.target import BATCH_BYTES
from respraft.rdb.file_format import NARROW_FIELD
from respraft.rdb.file_reader import WHOLE_BYTES_MAX, AnyValue, Entry, Item, Json, Text, Whole
from respraft.rdb.primitives import spend_nothing
from respraft.rdb.streams import FORM, StreamValue, checked_stream
from respraft.rdb.values import Form, decode_value
from respraft.replica.applier import META_APPLIED, META_LEVEL, encode_applied, with_fingerprint
from respraft.resp.errors import ReplyError
from respraft.storage.interface import StorageFailed
from respraft.storage.state_interface import StateStore

BUFFER_BYTES: Final = 8 << 20
"""For each cache and buffer. A load then fits into the memory of the smallest node."""

BATCH_ARGUMENTS: Final = 2000
"""Of the commands that run together, like those of a log entry."""

BATCH_KEYS: Final = 1000
"""So many small values get their revisions at once."""


class LocalState:
    """A `Destination` in this process."""

    def __init__(self, store: StateStore, time_ms: int, *, is_narrow: bool = False) -> None:
        self._is_narrow = is_narrow
        self.omissions = Omissions()
        self.keyspace = Keyspace(store, read_bytes_max=BUFFER_BYTES, changed_bytes_max=BUFFER_BYTES)
        self._meter = Meter()
        self._executor = Executor(self.keyspace, lookup, random.Random(0), self._meter)
        self._executor.use_compat(CURRENT)
        self._executor.budget.in_worker = True
        self.keyspace.imports.is_writing = True
        self._time_ms = time_ms
        self._index = 0
        self._commands: list[list[bytes]] = []
        self._database = self._size = self._arguments = 0
        self._ctx = Context(self.keyspace, random.Random(0))  # For small values. It has no limits.
        self._ctx.compat = self._ctx.budget.compat = CURRENT
        self._ctx.now_ms = self._ctx.log_time_ms = time_ms
        self._revisions_end = 0

    def take_small(self, items: Iterable[Item], expired_ms: int) -> Iterator[Item]:
        """Create the keys with small values that outlive a Unix time. Yield all other items."""
        flusher = self.keyspace.flusher
        for item in items:
            if not isinstance(item, Entry) or 0 < item.expire_at <= expired_ms or not self._take(item):
                yield item
            elif 2 * flusher.changed_bytes >= BUFFER_BYTES:
                self._commit()

    def send(
        self, database: int, command: Command, *, ordered: bool, reprieved: bool = False, counts_as: str = ""
    ) -> None:
        if database != self._database or self._size >= BATCH_BYTES or self._arguments >= BATCH_ARGUMENTS:
            self._run()
        args = [arg if isinstance(arg, bytes) else b"%d" % arg for arg in command]
        self._commands.append(args)
        self._database = database
        self._size += total_length(args)
        self._arguments += len(args)

    def finish(self) -> None:
        self._run()
        self._index += 1
        self.keyspace.revisions.for_writes(self._index, self._time_ms, 0)
        meta = {
            META_APPLIED: encode_applied(self._index, 0, self._time_ms),
            META_LEVEL: b"%d" % CURRENT.level,
        }
        if self._is_narrow:
            meta[NARROW_FIELD] = b"1"
        self.keyspace.flusher.commit(with_fingerprint(meta, self._index, 0))
        self.keyspace.flusher.begin_flush()()

    def _run(self) -> None:
        commands, flusher = self._commands, self.keyspace.flusher
        self._commands, self._size, self._arguments = [], 0, 0
        self.keyspace.cache.admit_rows(admits=True)
        while commands:  # An entry stops at its work budget.
            self._index += 1
            flusher.begin()
            replies = self._executor.apply(
                self._index, self._time_ms, commands, [self._database] * len(commands), []
            )
            self._meter.heavy.clear()  # They are kept for a slow log.
            for args, reply in zip(commands, replies, strict=False):
                if isinstance(reply, ReplyError):
                    self.omissions.add_refused(self._database, [*args], str(reply))
            commands = commands[len(replies) :]
            self._commit()

    def _commit(self) -> None:
        flusher = self.keyspace.flusher
        flusher.commit({})
        while not flusher.takes_more() or flusher.has_background_work():
            continue  # Each call does a part of that work.

    def _take(self, entry: Entry) -> bool:
        """Create a key. False: nothing has changed, and commands are to create or refuse it."""
        if entry.database >= DATABASES or entry.metadata is not None or not _is_small(entry.value):
            return False
        if self._commands:
            self._run()
        ctx, keyspace = self._ctx, self.keyspace
        ctx.revision += 1
        if ctx.revision >= self._revisions_end:
            self._index += 1
            ctx.revision = keyspace.revisions.for_writes(self._index, self._time_ms, BATCH_KEYS)
            self._revisions_end = ctx.revision + BATCH_KEYS
        ctx.use(entry.database)
        keyspace.cache.admit_rows(admits=False)
        keyspace.allow_writes(allowed=True)
        try:
            _create(ctx, entry.key, entry.value, entry.expire_at)
        except StorageFailed, OSError, MemoryError:
            raise
        except Exception:  # As in the executor, where it becomes the reply.
            ctx.undo(0)
            return False
        keyspace.journal.clear()
        return True


def _is_small(value: AnyValue) -> bool:
    """Tell whether a value would be one command, far below its limits."""
    if isinstance(value, Text):
        return len(value.value) <= TEXT_BYTES_MAX
    if isinstance(value, Whole):
        return True
    return len(value.text) <= WHOLE_BYTES_MAX if isinstance(value, Json) else isinstance(value, StreamValue)


def _create(ctx: Context, key: bytes, value: AnyValue, expire_at: int) -> None:
    if isinstance(value, Text):
        ctx.set_string(key, value.value, expire_at=expire_at)
        return
    ctx.delete(key)
    if isinstance(value, Whole):
        data = value.value
        type_of_payload(data).restore(ctx, key, decode_value(data, spend_nothing), data[0])
    elif isinstance(value, Json):
        TYPES[JSON].restore(ctx, key, normalized(value.text, spend_nothing, ctx.compat), Form.MODULE)
    else:
        assert isinstance(value, StreamValue), "other values are not small"
        TYPES[STREAM].restore(ctx, key, checked_stream(value), FORM)
    if expire_at:
        ctx.set_expiry(key, expire_at)
