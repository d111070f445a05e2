"""Shows the state machine the commands that will run soon, so that it can read their keys ahead.

These are the writes of entries that wait for their fsync and quorum, and the reads that wait for a barrier.
Nothing depends on it: an entry may never be committed, and a command may never be shown.

When it is their turn, the state machine tries a sample of their rows (`sample.py`). If one comes from the
disk, the commands wait until threads have fetched all, and the event loop goes on. That only delays them:
entries are applied in order, and a read may run at any time after its barrier.
"""

from typing import Final

from respraft.raft.message import KIND_NORMAL, Entry, Index
from respraft.raft.ready import LogWrite
from respraft.replica.applier import Applier
from respraft.replica.bundle import Bundle, Client
from respraft.replica.payload import KIND_BATCH, UnknownPayload, parse_foreign, size_of
from respraft.replica.sample import Sample
from respraft.replica.state_machine import Command, Fetch, Machine

DECODED_BYTES_MAX: Final = 2 << 20
"""Of the entries of one log write. They are decoded again when they are applied."""

COMMANDS_MAX: Final = 4096
"""No further entry or bundle of a turn is shown after so many writes, or so many reads."""

READ_FETCHES_MAX: Final = 4
"""Fetches that run at a time for large bundles of reads, and for small ones. So entries wait behind few."""

POLL_MS: Final = 1.0
"""While commands wait for their rows, a turn looks at them so often."""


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


class ColdEntries:
    """Holds back committed entries until their rows are fetched."""

    def __init__(self, applier: Applier) -> None:
        self.fetch: Fetch | None = None
        """No entry is applied meanwhile."""
        self._applier = applier
        self._sampled: Index = 0  # No entry waits twice.

    def ready(self, entries: list[Entry], now_ms: float) -> list[Entry]:
        """Return those of the next entries that may be applied now."""
        if entries[0].index <= self._sampled:
            return entries[: self._sampled - entries[0].index + 1]
        self._sampled = entries[-1].index
        applier, sample = self._applier, Sample()
        applier.sample(entries, sample)
        if not sample.commands or not applier.machine.is_cold(sample.commands):
            return entries
        whole = Sample(1)
        applier.sample(entries, whole)
        self.fetch = applier.machine.fetch(whole.commands)
        return entries if self.advance(now_ms) else []

    def advance(self, now_ms: float) -> bool:
        """Return whether entries may be applied. Call this in each turn."""
        if self.fetch is not None and self.fetch.advance(now_ms):
            self.fetch = None
        return self.fetch is None


class _Waiting:
    def __init__(self, bundles: list[Bundle], machine: Machine, *, is_large: bool) -> None:
        self.bundles = bundles
        self.fetch = machine.fetch([pair for bundle in bundles for pair in bundle.database_reads()])
        self.is_large = is_large


class ColdReads:
    """Holds back reads that could run until their rows are fetched."""

    def __init__(self, machine: Machine) -> None:
        self.waiting: list[_Waiting] = []
        self._machine = machine

    def exchange(self, bundles: list[Bundle], now_ms: float) -> list[Bundle]:
        """Take the bundles of a turn. Return those that run now, also of earlier turns."""
        if bundles:
            commands = _sample_of(bundles).commands
            if commands and self._machine.is_cold(commands):
                bundles = self._hold(bundles)
        return self._fetched(now_ms) + bundles if self.waiting else bundles

    def forget(self, client: Client) -> None:
        """Drop the reads of a client that has disconnected."""
        for each in self.waiting:
            each.bundles = [bundle for bundle in each.bundles if bundle.client is not client]
        self.waiting = [each for each in self.waiting if each.bundles]

    def take_all(self) -> list[Bundle]:
        """Remove and return all bundles."""
        waiting, self.waiting = self.waiting, []
        return [bundle for each in waiting for bundle in each.bundles]

    def _hold(self, bundles: list[Bundle]) -> list[Bundle]:
        """Let the bundles of a cold turn wait: each large one by itself, and many small ones together."""
        small: list[Bundle] = []
        for bundle in bundles:
            if _sample_of([bundle]).commands:
                self.waiting.append(_Waiting([bundle], self._machine, is_large=True))
            else:
                small.append(bundle)
        if not _sample_of(small).commands:
            return small
        self.waiting.append(_Waiting(small, self._machine, is_large=False))
        return []

    def _fetched(self, now_ms: float) -> list[Bundle]:
        fetched: list[Bundle] = []
        waiting, self.waiting = self.waiting, []
        running = {True: 0, False: 0}
        for each in waiting:
            if running[each.is_large] < READ_FETCHES_MAX and each.fetch.advance(now_ms):
                fetched += each.bundles
            else:
                running[each.is_large] += 1
                self.waiting.append(each)
        return fetched


def _sample_of(bundles: list[Bundle]) -> Sample:
    sample = Sample()
    sample.add_reads(bundles)
    return sample
