"""Applies a recording to a state machine on RocksDB, as a node applies its log.

`python -m benchmarks.replay.player FILE` runs under callgrind, with any version of respraft from 0.5.0 on.
It prints a checksum of the replies and of the writes that the scripts have called.
"""

import gc
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec import msgpack

from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica import state_machine
from respraft.resp.errors import ReplyError
from respraft.status.memory import GC_THRESHOLDS
from respraft.storage.state import RocksStateStore

ENTRY_COMMANDS: Final = 25
"""About what 50 clients put into a log entry."""

MARK: Final = "getpgrp"
"""Callgrind ends a count at each call of this function of C, which nothing else uses."""


class Recording(NamedTuple):
    start_ms: int
    warm_up: list[list[bytes]]
    measured: list[list[bytes]]
    units: int
    """The jobs or calls in `measured`."""


def _apply(machine: Any, index: int, time_ms: int, commands: list[list[bytes]]) -> Any:
    if not hasattr(state_machine, "CommittedBatch"):  # Up to 0.6.0.
        return machine.apply(index, time_ms, commands, (), ())
    return machine.apply(state_machine.CommittedBatch(index, time_ms, commands))


class Player:
    def __init__(self, machine: KeyspaceMachine, start_ms: int) -> None:
        self._machine, self._time_ms = machine, start_ms
        self._index = self.checksum = 0

    def apply(self, commands: list[list[bytes]]) -> None:
        """Apply commands, at one a millisecond. Raise the first error."""
        machine = self._machine
        for first in range(0, len(commands), ENTRY_COMMANDS):
            self._index += 1
            self._time_ms += ENTRY_COMMANDS
            replies = _apply(machine, self._index, self._time_ms, commands[first : first + ENTRY_COMMANDS])
            self.checksum = machine.checksum(replies, self.checksum)
            machine.expire(self._index, self._time_ms)
            machine.commit({})
            if ReplyError in map(type, replies):
                raise next(reply for reply in replies if isinstance(reply, ReplyError))


def play(recording: Recording, directory: Path, begin: Callable[[], None] = lambda: None) -> int:
    """Return the checksum. `begin` is called behind the warm-up. Marks enclose the rest, and its flush."""
    store = RocksStateStore(directory, write_buffer_bytes=64 << 20, block_cache_bytes=64 << 20)
    try:
        machine = KeyspaceMachine(store, lookup=lookup, clock_s=time.perf_counter)
        machine.use_level(FEATURE_LEVEL)
        player = Player(machine, recording.start_ms)
        player.apply(recording.warm_up)
        machine.flush()
        begin()
        os.getpgrp()
        player.apply(recording.measured)
        os.getpgrp()
        machine.flush()
        os.getpgrp()
        return player.checksum
    finally:
        store.close()


def _begin_counting() -> None:
    gc.set_threshold(*GC_THRESHOLDS)
    gc.collect()
    gc.freeze()
    control = subprocess.Popen(["callgrind_control", "--instr=on", str(os.getpid())], stdout=sys.stderr)
    while control.poll() is None:  # Callgrind looks for orders only while the program computes.
        pass


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as home:
        print(
            play(msgpack.decode(Path(sys.argv[1]).read_bytes(), type=Recording), Path(home), _begin_counting)
        )
