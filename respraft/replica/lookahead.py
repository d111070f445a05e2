"""Shows the state machine the commands that will run soon, so that it can read their keys ahead.

These are the writes of entries that wait for their fsync and quorum, and the reads that wait for a barrier.
Nothing depends on it: an entry may never be committed, and a command may never be shown.
"""

from typing import Final

from respraft.raft.message import KIND_NORMAL, Entry
from respraft.raft.ready import LogWrite
from respraft.replica.bundle import Bundle
from respraft.replica.payload import KIND_BATCH, UnknownPayload, parse_foreign, size_of
from respraft.replica.state_machine import Command, Machine

DECODED_BYTES_MAX: Final = 2 << 20
"""Of the entries of one log write. They are decoded again when they are applied."""

COMMANDS_MAX: Final = 4096
"""No further entry or bundle of a turn is shown after so many writes, or so many reads."""


class Lookahead:
    def __init__(self, machine: Machine) -> None:
        self.is_on = False
        """Whether the state machine wanted to see commands in the last turn."""
        self._machine = machine
        self._reads: list[Command] = []
        self._databases: list[int] = []

    def note(self, bundle: Bundle) -> None:
        """Keep the reads of a new bundle for `show`. Call this only while `is_on`."""
        if len(self._reads) < COMMANDS_MAX:
            self._reads += [command for _, command in bundle.reads]
            self._databases += [bundle.database] * len(bundle.reads)

    def show(self, write: LogWrite | None) -> None:
        """Show the reads of this turn, and the entries of its log write. Call this once in each turn."""
        if self._reads:
            self._machine.read_ahead(self._reads, self._databases)
            self._reads, self._databases = [], []
        self.is_on = self._machine.wants_read_ahead()
        if self.is_on and write is not None:
            self._show_entries(write.entries)

    def _show_entries(self, entries: list[Entry]) -> None:
        bytes_left, commands_left = DECODED_BYTES_MAX, COMMANDS_MAX
        for entry in entries:
            payload = entry.payload
            if entry.kind != KIND_NORMAL or not payload or payload[0] != KIND_BATCH:
                continue
            bytes_left -= size_of(payload)
            if bytes_left < 0 or commands_left <= 0:
                return
            try:
                commands, databases = parse_foreign(payload, self._machine.databases)
            except UnknownPayload:
                return  # It stops the node only if it is committed.
            commands_left -= len(commands)
            self._machine.read_ahead(commands, databases)
