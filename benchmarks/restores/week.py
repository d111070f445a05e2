"""Generates what three nodes leave in a bucket, with the code that they use.

Each entry has one write. The accident is the last entry in front of the newest backups, so its restore
replays a whole day.
"""

import io
import random
import tempfile
import time
from collections import deque
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime
from hashlib import sha256
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple, cast

from benchmarks.restores.bucket import Bucket, NewObject
from respraft import version
from respraft.backup.archive import FORMAT, Manifest, pack
from respraft.backup.log_archive import NodeArchive, Segment
from respraft.backup.paths import BackupPath
from respraft.backup.points import Stamp, history_of, point_of
from respraft.backup.replay import Replay
from respraft.backup.restore import MEMORY_BYTES
from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.state_machine import KeyspaceMachine
from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import KIND_CONFIGURATION, KIND_NORMAL, Entry
from respraft.replica.payload import PACKED_BYTES_MAX, Body, level_payload, open_payload
from respraft.storage.state import RocksStateStore
from respraft.storage.state_files import StateFiles

PREFIX: Final = "orders"
ORIGIN: Final = 1
HISTORY: Final = history_of(ORIGIN)
NODES: Final = (1, 2, 3)
KEYS: Final = 100_000
SEGMENT_S: Final = 2

_SESSION: Final = 3
"""The entry that opens it, behind the members and the feature level. The writes follow."""


class Shape(NamedTuple):
    days: int
    rate: int
    """Entries in a second."""
    day_s: int = 86_400
    since_accident_s: int = 55 * 60


class Week(NamedTuple):
    accident: Stamp
    digest: str
    """Of the data in front of the accident."""
    backup: str
    """The one of node 1 from a day before it."""


def digest_of(data: dict[bytes, bytes]) -> str:
    return sha256(repr(sorted(data.items())).encode()).hexdigest()


def generate(bucket: Bucket, shape: Shape) -> Week:
    place, day = cast(BackupPath, NewObject(bucket, PREFIX)), shape.day_s * shape.rate
    data: dict[bytes, bytes] = {}
    entries = _archived(_entries(shape, data), place, shape.rate)
    with (
        tempfile.TemporaryDirectory() as path,
        closing(
            RocksStateStore(Path(path), write_buffer_bytes=MEMORY_BYTES, block_cache_bytes=MEMORY_BYTES)
        ) as store,
    ):
        machine = KeyspaceMachine(store, lookup=lookup)
        replay = Replay(machine, lambda _: iter(lambda: list(islice(entries, 1000)), []), [])

        def back_up(last: int) -> str:
            while replay.step(lambda entry: entry.index <= last):
                continue
            machine.flush()
            return _back_up(store, place)[0]

        backups = [back_up(_SESSION + number * day) for number in range(shape.days + 1)]
        deque(entries, 0)
        return Week(replay.last, digest_of(data), backups[-2])


def _entries(shape: Shape, data: dict[bytes, bytes]) -> Iterator[Entry]:
    """Yield the log. `data` gets the result of the writes in front of the accident."""
    seconds = shape.days * shape.day_s + shape.since_accident_s
    began_ms, chance = int(time.time() - seconds) * 1000, random.Random(0)
    members = tuple(Member(n, f"127.0.0.1:710{n}", f"127.0.0.1:700{n}", n, voter=True) for n in NODES)
    yield Entry(1, 1, began_ms, KIND_CONFIGURATION, Configuration(members, origin=ORIGIN).encode())
    yield Entry(2, 1, began_ms, KIND_NORMAL, level_payload(FEATURE_LEVEL))
    yield Entry(_SESSION, 1, began_ms, KIND_NORMAL, open_payload(1, 1))
    accident = shape.days * shape.day_s * shape.rate
    for number in range(1, seconds * shape.rate + 1):
        if number == accident:
            command, data = [b"FLUSHALL"], {}
        elif number % 10:
            bits = chance.getrandbits(64)
            command = [b"SET", b"order:%d" % (bits % KEYS), b"%0100x" % bits]
            data[command[1]] = command[2]
        else:
            command, data[b"count"] = [b"INCR", b"count"], b"%d" % (number // 10)
        payload = Body([command], (), PACKED_BYTES_MAX).payload(_SESSION, number)
        yield Entry(_SESSION + number, 1, began_ms + number * 1000 // shape.rate, KIND_NORMAL, payload)


def _archived(entries: Iterator[Entry], place: BackupPath, rate: int) -> Iterator[Entry]:
    """Pass the entries on. Each node cuts its segments at other ones."""
    length = SEGMENT_S * rate
    archives = [(NodeArchive(place, HISTORY, n), length * (n - 1) // len(NODES)) for n in NODES]
    recent = deque[Entry](maxlen=length + 1)
    yield from islice(entries, _SESSION - 1)
    for number, entry in enumerate(entries):
        recent.append(entry)
        for archive, phase in archives:
            if number and number % length == phase:
                after, *content = recent
                archive.append(Segment(Stamp.of(after), Stamp.of(entry), entry.time_ms + 1, 0), content, 0)
        yield entry


def _back_up(store: RocksStateStore, place: BackupPath) -> list[str]:
    """Save the state for each node. Return the names."""
    point = point_of(store.get, HISTORY, 0)
    taken = datetime.fromtimestamp(point.last.time_ms // 1000, UTC)
    names = [f"{PREFIX}-node-{node}-{taken:%Y-%m-%dT%H-%M-%SZ}-{HISTORY}.backup" for node in NODES]
    with tempfile.TemporaryDirectory() as scratch:
        store.checkpoint((files := StateFiles(Path(scratch, "state"))).path)
        for node, name in zip(NODES, names, strict=True):
            manifest = Manifest(
                format=FORMAT,
                version=version.VERSION,
                cluster_id=PREFIX,
                node_id=node,
                taken=taken.isoformat(),
                files=files.sizes(),
                point=point,
            )
            pack(file := io.BytesIO(), manifest, files.read)
            (place / name).write_bytes(file.getvalue())
    return names
