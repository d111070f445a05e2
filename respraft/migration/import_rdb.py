"""Import an RDB file: each entry replaces its key, and other keys stay. So an import can be repeated."""

import time
from collections import Counter
from collections.abc import Callable

import msgspec

from respraft.keyspace.record import DATABASES
from respraft.migration.commands import commands_of
from respraft.migration.target import Target
from respraft.rdb.file_reader import Entry, Library, RdbReader, Script, Unknown


class Loaded(msgspec.Struct):
    """What was imported."""

    keys: int = 0
    skipped: Counter[str] = msgspec.field(default_factory=Counter)
    """Keys that were left out, by the reason."""


def load(file: RdbReader, target: Target, advance: Callable[[int], object] = lambda _size: None) -> Loaded:
    """Import a file.

    Args:
        file: The file, from its beginning.
        target: Gets the commands.
        advance: Called with the number of bytes that were read since the last call.

    Raises:
        BadValue: The file is damaged. What comes before the damage was imported.
        ServerFailed: The node does not work.
    """
    loaded, position = Loaded(), 0
    now_ms = time.time_ns() // 1_000_000
    for item in file.items():
        match item:
            case Library(code):
                target.send([b"FUNCTION", b"LOAD", b"REPLACE", code])
            case Script(body):
                target.send([b"SCRIPT", b"LOAD", body])
            case Entry():
                reason = _obstacle(item, now_ms)
                if reason is None:
                    target.select(item.database)
                    loaded.keys += 1
                else:
                    loaded.skipped[reason] += 1
                for command in commands_of(item):  # Also if they are not sent: this reads the value.
                    if reason is None:
                        target.send(command)
        if file.position - position >= 1 << 20:
            advance(file.position - position)
            position = file.position
    target.finish()
    advance(file.position - position)
    return loaded


def _obstacle(entry: Entry, now_ms: int) -> str | None:
    """Return why an entry is left out, or None."""
    if isinstance(entry.value, Unknown):
        return entry.value.reason
    if entry.database >= DATABASES:
        return f"in a database above {DATABASES - 1}"
    if entry.expire_at and entry.expire_at <= now_ms:
        return "expired"
    return None
