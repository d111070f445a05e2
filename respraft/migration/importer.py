"""Imports the entries of an RDB file, and the commands that follow it in an AOF or a replication stream.

Each entry replaces its key, and other keys stay. So an import can be repeated.
"""

import io
import time
from collections.abc import Callable, Iterable
from itertools import chain
from pathlib import Path
from typing import Final, Protocol

from respraft.keyspace.rows.record import DATABASES
from respraft.migration.commands import Command, commands_of, divided
from respraft.migration.omissions import Omissions
from respraft.rdb.dump import unseal, version_of
from respraft.rdb.file_format import Code
from respraft.rdb.file_reader import (
    Entry,
    FileReader,
    Item,
    Json,
    Library,
    Parts,
    RdbReader,
    Script,
    Text,
    Unknown,
    Whole,
    read_value,
)
from respraft.rdb.foreign import skip_key_metadata
from respraft.rdb.primitives import BadValue, as_integer
from respraft.rdb.streams import StreamValue

KEYS: Final = "keys"
COMMANDS: Final = "commands"
"""What `Target.done` counts."""

NO_DATA: Final = frozenset({b"PING", b"REPLCONF", b"MULTI", b"EXEC", b"PUBLISH", b"SPUBLISH"})
"""Nobody reads the copy between the commands of a transaction. And one refused command would refuse the
others, too."""

NO_DATABASE: Final = f"in a database above {DATABASES - 1}"


_WITHOUT_KEYS: Final = frozenset({b"FUNCTION", b"SCRIPT"})


class Destination(Protocol):
    """Where the commands of an import go."""

    omissions: Omissions

    def send(
        self, database: int, command: Command, *, ordered: bool, reprieved: bool = False, counts_as: str = ""
    ) -> None:
        """Send a command, with `finish` at the latest.

        Args:
            database: Of the command.
            command: It is noted among the omissions if it fails.
            ordered: It keeps its place among the other ordered commands.
            reprieved: It may find or leave a key whose TTL has ended.
            counts_as: KEYS, COMMANDS or nothing.
        """

    def finish(self) -> None:
        """Wait until all commands are executed."""


class Importer:
    """All methods raise ServerFailed if the node does not work."""

    def __init__(
        self, target: Destination, scratch: Path | None = None, *, keeps_expired: bool = False
    ) -> None:
        """Begin an import. Large streams wait in the directory `scratch`."""
        self.target = target
        self.expired = 0
        """Keys of the RDB file whose TTL had ended."""
        self.database = 0
        """Of the next command."""
        self.keeps_expired = keeps_expired
        """Keys whose TTL has ended are imported, too, because commands follow that may renew them."""
        self._scratch = scratch

    def load(self, file: RdbReader, advance: Callable[[int], object] = lambda _size: None) -> None:
        """Import an RDB file.

        Args:
            file: The file, from its beginning.
            advance: Called with the number of bytes that were read since the last call.

        Raises:
            BadValue: The file is damaged. What comes before the damage may be imported.
        """
        target, now_ms = self.target, self._expired_ms()
        for item in self._wanted(file.items(advance)):
            match item:
                case Entry() if 0 < item.expire_at <= now_ms:
                    self.expired += 1
                case Entry():
                    self._create(item, KEYS)
                case Library(code):
                    target.send(0, [b"FUNCTION", b"LOAD", b"REPLACE", code], ordered=False)
                case Script(body):
                    target.send(0, [b"SCRIPT", b"LOAD", body], ordered=False)
                case Unknown(name, database, key):
                    target.omissions.add(name, database, key)
        target.finish()
        self.database = file.stream_database

    def execute(self, args: list[bytes]) -> None:
        """Send a command that the source has executed."""
        name = args[0].upper()
        if name in NO_DATA:
            return
        if name == b"SELECT":
            self.database = selected(args)
        elif self.database >= DATABASES and name not in (b"FLUSHALL", b"FUNCTION", b"SCRIPT", b"SWAPDB"):
            self._leave_out_command(args)
        elif name in (b"RESTORE", b"RESTORE-ASKING") and len(args) >= 4:
            try:
                self._create(_restored(self.database, args), COMMANDS)
            except BadValue as error:
                self.target.omissions.add("RESTORE that cannot be read", self.database, args[1], str(error))
        else:
            if name == b"FLUSHALL":
                self._forget_left_out()
            database = self.database if self.database < DATABASES else 0
            self._send(database, divided(args), COMMANDS, ordered=True, reprieved=name not in _WITHOUT_KEYS)

    def _leave_out_key(self, database: int, key: bytes) -> None:
        """Note a key in a database that a node lacks."""
        self.target.omissions.add(f"key {NO_DATABASE}", database, key)

    def _leave_out_command(self, args: list[bytes]) -> None:
        """Note a command in such a database."""
        self.target.omissions.add(f"command {NO_DATABASE}", self.database, b"".join(args[1:2]))

    def _forget_left_out(self) -> None:
        """Note that these databases are empty again. What was reported stays."""

    def _expired_ms(self) -> int:
        """Return the last expire time with which a key is left out."""
        return 0 if self.keeps_expired else time.time_ns() // 1_000_000

    def _wanted(self, items: Iterable[Item]) -> Iterable[Item]:
        """Return the items of an RDB file for which commands are to be sent."""
        return items

    def _create(self, entry: Entry, counts_as: str) -> None:
        omissions, value = self.target.omissions, entry.value
        if isinstance(value, Parts):
            if (first := next(value.parts, None)) is None:
                omissions.skip_empty(entry.database, entry.key)
                return
            entry.value = Parts(chain([first], value.parts))
        if entry.database >= DATABASES:
            self._leave_out_key(entry.database, entry.key)
        elif isinstance(value, Unknown):
            omissions.add(value.name, entry.database, entry.key)
        else:
            if entry.metadata is not None:
                omissions.add(entry.metadata.name, entry.database, entry.key)
            commands: Iterable[Command] = commands_of(entry, self._scratch)
            is_one = False
            if counts_as == KEYS and isinstance(value, (Text, Whole, StreamValue, Json)):
                commands = list(commands)
                is_one = len(commands) == 1
            reprieved = not is_one or entry.expire_at != 0
            self._send(
                entry.database, commands, counts_as, ordered=not is_one, reprieved=reprieved, creates=True
            )

    def _send(
        self,
        database: int,
        commands: Iterable[Command],
        counts_as: str,
        *,
        ordered: bool,
        reprieved: bool,
        creates: bool = False,
    ) -> None:
        for command in commands:
            self.target.omissions.large_keys.see(database, command, creates=creates)
            self.target.send(database, command, ordered=ordered, reprieved=reprieved, counts_as=counts_as)
            counts_as = ""


def selected(args: list[bytes]) -> int:
    """Return the database of a SELECT. Raises BadValue."""
    database = as_integer(args[-1])
    if database is None or database < 0:
        raise BadValue("a SELECT has no number of a database")
    return database


def _restored(database: int, args: list[bytes]) -> Entry:
    """Return the entry that RESTORE has made. Its payload may be too large or too new for the cluster."""
    expire_at = as_integer(args[2]) or 0
    if expire_at and b"ABSTTL" not in map(bytes.upper, args[4:]):
        expire_at += time.time_ns() // 1_000_000
    return restored(database, args[1], expire_at, args[3])


def restored(database: int, key: bytes, expire_at: int, payload: bytes) -> Entry:
    """Return the entry with the value in a reply of DUMP. Raises BadValue."""
    data = unseal(payload, any_version=True)
    reader = FileReader(io.BytesIO(data), len(data))
    byte, metadata = reader.byte(), None
    if byte == Code.KEY_METADATA:
        metadata, byte = Unknown(skip_key_metadata(reader)), reader.byte()
    return Entry(database, key, expire_at, read_value(reader, byte, version_of(payload)), metadata)
