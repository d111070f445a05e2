"""What a command costs in small and in large collections: `python -m benchmarks.elements`.

Runs batches of one command on the machine of one node, over RocksDB, as the log brings them, without network
and log. The figures are processor time, that of the store's thread included. So they vary less than those of
a cluster, and a busy machine disturbs them less. Each size gets the same batches in turn.
"""

import argparse
import random
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from benchmarks.table import markdown
from respraft.commands.registry import lookup
from respraft.engine.state_machine import KeyspaceMachine
from respraft.storage.state import RocksStateStore
from respraft.storage.state_thread import ThreadedStateStore

SIZES: Final = (100, 10_000, 1_000_000)
BATCH: Final = 100
BATCHES: Final = 20
"""Batches of a command for one figure."""
NOW_MS: Final = 1_700_000_000_000
MIB: Final = 1 << 20

FILLING: Final[dict[bytes, Callable[[int], list[bytes]]]] = {
    b"hash": lambda n: [b"HSET", b"f%d" % n, b"value"],
    b"list": lambda n: [b"RPUSH", b"element:%d" % n],
    b"set": lambda n: [b"SADD", b"member:%d" % n],
    b"zset": lambda n: [b"ZADD", b"%d" % n, b"member:%d" % n],
    b"stream": lambda n: [b"XADD", b"%d-1" % (n + 1), b"field", b"value"],
}
"""By key: the command that adds element number `n`."""

QUEUE: Final = b"queue"
"""A list through which as many elements have passed. Ten are left."""
BITMAP: Final = b"bitmap"
BITS: Final = 500
"""A bitmap has so many bits for each element of the collections: 60 MB at most."""

COMMANDS: Final = {
    "HSET": "hash f{old} other",
    "HGET": "hash f{old}",
    "LINDEX": "list {old}",
    "LINSERT": "list BEFORE element:{near} new",
    "LPUSH": "list new",
    "RPOP": "list",
    "SADD": "set new:{any}",
    "SRANDMEMBER": "set",
    "ZADD": "zset {old} member:{old}",
    "ZINCRBY": "zset 1 member:{old}",
    "ZRANK": "zset member:{old}",
    "ZRANGE": "zset {old} {old}",
    "XADD": "stream * field value",
    "LMOVE": "queue queue LEFT RIGHT",
    "SETBIT": "bitmap {bit} 1",
    "EXPIRE": "{key} 100000",
    "RENAME": "{key} {key}",
    "DEL": "{key}",
}
"""`old`: the number of an element. `bit`: one of the bitmap. `near`: one of the first. `any`: any number.
`key`: each type in turn."""


class Node:
    """The data of one node, with one collection of each type, all of one size."""

    def __init__(self, directory: Path, size: int) -> None:
        """Create the collections."""
        self.size = size
        store = RocksStateStore(directory, write_buffer_bytes=256 * MIB, block_cache_bytes=36 * MIB)
        self._store = ThreadedStateStore(store)
        self.machine = KeyspaceMachine(self._store, lookup=lookup, rng=random.Random(0))
        self._index = 0
        self._rng = random.Random(size)
        for key, added in FILLING.items():
            for start in range(0, size, 1000):
                commands = [added(number) for number in range(start, min(start + 1000, size))]
                self.run([[name, key, *words] for name, *words in commands])
        for start in range(0, size, 1000):
            passing = [b"%d" % number for number in range(start, min(start + 1000, size))]
            self.run(
                [[b"RPUSH", QUEUE, *passing], [b"LPOP", QUEUE, b"%d" % (len(passing) - (start == 0) * 10)]]
            )
        self.run([[b"SETBIT", BITMAP, b"%d" % (BITS * size), b"1"]])
        self.machine.flush()

    def run(self, commands: list[list[bytes]]) -> None:
        """Run commands as an entry of the log, or as several if the entry ends early."""
        while commands:
            self._index += 1
            replies = self.machine.apply(self._index, NOW_MS + self._index, commands, [], [])
            wrong = [reply for reply in replies if isinstance(reply, Exception)]
            assert not wrong, (commands[0], wrong[0])
            self.machine.commit({})
            commands = commands[len(replies) :]
        while not self.machine.takes_more():
            self.machine.flush()

    def batches(self, name: str) -> Iterator[list[list[bytes]]]:
        """Yield batches of a command."""
        keys = list(FILLING)
        for _ in range(1 if name == "DEL" else BATCHES):
            yield [
                [name.encode()]
                + [word.encode() for word in self._words(name, keys[place % len(keys)].decode())]
                for place in range(len(keys) if name == "DEL" else BATCH)
            ]

    def _words(self, name: str, key: str) -> list[str]:
        old = self._rng.randrange(self.size)
        words = COMMANDS[name].format(old=old, bit=BITS * old, near=old % 10, any=self._rng.random(), key=key)
        return words.split()

    def close(self) -> None:
        """Close the store."""
        self._store.close()


def microseconds(node: Node, name: str) -> float:
    """Return the processor time of one call of a command."""
    times = []
    for commands in node.batches(name):
        start_s = time.process_time()
        node.run(commands)
        times.append((time.process_time() - start_s) * 1e6 / len(commands))
    return statistics.median(times)


def main() -> None:
    """Measure, and print a table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.elements", description=__doc__)
    parser.add_argument("--dir", type=Path, help="disk for the data (default: the temporary one)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=options.dir, prefix="respraft-elements-") as home:
        nodes = [Node(Path(home) / str(size), size) for size in SIZES]
        rows = [["us for one command, by elements", *[f"{size:,}" for size in SIZES], "largest / smallest"]]
        for name in COMMANDS:
            figures = [microseconds(node, name) for node in nodes]
            rows.append([name, *[f"{figure:.1f}" for figure in figures], f"{figures[-1] / figures[0]:.1f}"])
        print(markdown(rows))
        for node in nodes:
            node.close()


if __name__ == "__main__":
    main()
