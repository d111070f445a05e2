"""Replaying entries of the first release gives the rows that its own code writes, once they are converted."""

import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest

from respraft.commands.first_release import replay
from respraft.commands.registry import KEYSPACE
from respraft.compat import FIRST_RELEASE
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch
from respraft.storage.state_interface import END, KEY_OF_CONVERSION
from respraft.storage.state_memory import MemoryStateStore
from tests.fixtures.record import Words, drawn, text
from tests.integration.releases import FIRST, code_of, python_of

NOW_MS: Final = 1_700_000_000_000

OLD_MACHINE: Final = """
import sys, msgspec
from respraft.commands.machine import KeyspaceMachine
from respraft.commands.table import lookup
from respraft.storage.state_memory import MemoryStateStore

store, replies = MemoryStateStore(), []
machine = KeyspaceMachine(store, lookup=lookup)
for index, time_ms, commands, databases in msgspec.msgpack.decode(sys.stdin.buffer.read()):
    replies += machine.apply(index, time_ms, commands, databases, ())
    machine.expire(index, time_ms)
    machine.commit({})
machine.flush()
busy = sum(getattr(reply, "code", "") == "BUSY" for reply in replies)
sys.stdout.buffer.write(msgspec.msgpack.encode([dict(store.iterate(b"", b"\\xff")), busy]))
"""

_MIB: Final = text("large", 1 << 20)

BATCHES: Final[dict[str, list[Iterable[Words]]]] = {
    "drawn": [list(drawn(seed, 120)) for seed in range(40)],
    "expired": [
        [("SET", key, text(key, 5000), "PX", 15) for key in "abcdef"],
        [("PERSIST", "a")],
        [("APPEND", "b", "x"), ("SETNX", "c", "x"), ("RENAME", "d", "z"), ("COPY", "a", "e")],
        [("COPY", "a", "a", "DB", 2), ("FLUSHALL", "now")],
    ],
    "flushed": [[("SET", "a", _MIB), ("COPY", "a", "a", "DB", 2), ("FLUSHALL",), ("APPEND", "a", _MIB)]],
    "much work": [[("DEL", *["none"] * 60_000), ("INCR", "n")] * 3, [("DEL", *["n"] * 100_001)]],
    "busy looking": [[("SET", "a", _MIB), *[("APPEND", "a", "!")] * 140, ("INCR", "new"), ("INCR", "new")]],
    "busy writing": [
        [
            *[("SETRANGE", "a", 30 << 20, "!"), ("SET", "a", "small")] * 9,
            ("INCR", "refused"),
            ("SET", "taken", 1, "EX", 9),
            ("SET", "also refused", 1, "NX"),
        ]
    ],
}


def rows_of(machine: KeyspaceMachine, store: MemoryStateStore) -> dict[bytes, bytes]:
    machine.flush()
    return dict(store.iterate(b"", END))


def encoded(words: Words) -> list[bytes]:
    return [word if isinstance(word, bytes) else str(word).encode() for word in words]


@pytest.mark.parametrize("name", BATCHES)
def test_a_replay_gives_the_converted_rows_of_the_first_release(name: str, tmp_path: Path) -> None:
    entries: list[Any] = []
    for index, batch in enumerate(BATCHES[name], 1):
        commands = [encoded(words) for words in batch]
        databases = [9 * (place % 2) for place in range(len(commands))] if index % 5 == 0 else []
        entries.append((index, NOW_MS + 10 * index, commands, databases))
    old = python_of(
        code_of(FIRST, tmp_path),
        "-c",
        OLD_MACHINE,
        input=msgspec.msgpack.encode(entries),
        stdout=subprocess.PIPE,
        check=True,
    )
    rows, busy = msgspec.msgpack.decode(old.stdout)
    assert bool(busy) == name.startswith("busy")
    converted, replayed = MemoryStateStore(), MemoryStateStore()
    converted.write({**rows, KEY_OF_CONVERSION: b""})
    machine = KeyspaceMachine(replayed, lookup=KEYSPACE.lookup, replay=replay)
    machine.use_level(FIRST_RELEASE.level)
    for index, time_ms, commands, databases in entries:
        machine.apply(CommittedBatch(index, time_ms, commands, databases))
        machine.expire(index, time_ms)
        machine.commit({})
    expected = rows_of(KeyspaceMachine(converted, lookup=KEYSPACE.lookup), converted)
    assert rows_of(machine, replayed) == expected
