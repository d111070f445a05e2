"""Applies archived entries to the state of a backup, with the applier that nodes use. It does no I/O itself.

A node waits in front of a long entry for its verdict (`replica/gate.py`), and in front of a suspect for its
ruling (`replica/bad_entries/suspects.py`). A replay looks both up, also if they lie behind its end.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from msgspec.structs import replace

from respraft.backup.archive import BadBackup
from respraft.backup.points import Stamp
from respraft.raft.message import Entry, Index
from respraft.replica.bad_entries.ruling import Ruling
from respraft.replica.bad_entries.suspects import lone_applier
from respraft.replica.gate import verdict_in
from respraft.replica.payload import (
    KIND_BATCH,
    KIND_LONG,
    KIND_RULING,
    PACKED_BYTES_MAX,
    Body,
    kind_of,
    parse_commands,
    parse_counts,
    parse_ruling,
    parse_spans,
    read_header,
)
from respraft.replica.state_machine import Machine, Verdict
from respraft.replica.turn import Samples

RUN_ENTRIES: Final = 256
"""Entries that the applier gets at a time."""


def drops_in(decisions: Iterable[Entry]) -> dict[Index, Entry]:
    """Return the rulings that drop an entry, by the index of that entry. No KEEP is followed by one."""
    rulings = [(parse_ruling(each), each) for each in decisions if kind_of(each) == KIND_RULING]
    return {about: each for (about, ruling, _), each in reversed(rulings) if ruling is not Ruling.KEEP}


class LostRuling(BadBackup):
    """A replay has executed an entry, and then met the ruling that drops it."""

    def __init__(self, index: Index) -> None:
        super().__init__(f"entry {index} was dropped, but no folder `decisions` has that ruling")
        self.index: Final = index


class Replay:
    def __init__(
        self,
        machine: Machine,
        entries_after: Callable[[Stamp], Iterator[list[Entry]]],
        decisions: Sequence[Entry],
    ) -> None:
        """Continue from the state of `machine`.

        Args:
            machine: Its workers finish at once.
            entries_after: Yields the archived entries behind one, up to the next gap. It may raise BadBackup.
            decisions: The later rulings, and the entries that `respraft skip` has emptied, in order.

        Raises:
            BadBackup: The state has executed an entry that an operator has dropped afterwards.
        """
        self._applier = applier = lone_applier(machine)
        self._entries_after = entries_after
        self._drops = drops_in(decisions)
        self._emptied = {Stamp.of(each): each for each in decisions if kind_of(each) != KIND_RULING}
        self._lists = entries_after(self.last)
        self._waiting: list[Entry] = []
        for about, ruling in self._drops.items():
            if about <= applier.index < ruling.index and about not in applier.dropped:
                raise BadBackup(f"it has the result of entry {about}, which was dropped afterwards")

    @property
    def last(self) -> Stamp:
        """The last applied entry."""
        return Stamp(self._applier.log_time_ms, self._applier.index)

    def following(self) -> Entry | None:
        """Return the next entry. None: the archive ends here. Raises BadBackup."""
        if not self._waiting:
            self._waiting = next(self._lists, [])
            for about, ruling in drops_in(self._waiting).items():
                if about <= self._applier.index and about not in (*self._drops, *self._applier.dropped):
                    raise LostRuling(about)
                self._drops.setdefault(about, ruling)
            if self._emptied:
                self._waiting = [self._emptied.get(Stamp.of(each), each) for each in self._waiting]
        return self._waiting[0] if self._waiting else None

    def step(self, is_wanted: Callable[[Entry], bool]) -> int:
        """Apply some of the next entries that are wanted. Return how many. Raises BadBackup."""
        applier, first = self._applier, self.following()
        if first is None or not is_wanted(first):
            return 0
        while not applier.machine.takes_more() or applier.machine.has_background_work():
            continue  # Each call does a part of that work.
        if kind_of(first) == KIND_LONG and applier.runs(first):
            self._apply_long(first)
        elif first.index in self._drops:
            applier.drop_suspect(first, self._drops[first.index], 0.0, Samples([], [], []))
        else:
            run = [first]
            for entry in self._waiting[1:RUN_ENTRIES]:
                if kind_of(entry) == KIND_LONG or entry.index in self._drops or not is_wanted(entry):
                    break
                run.append(entry)
            applier.apply(run, 0.0, Samples([], [], []))
        count = applier.index + 1 - first.index
        del self._waiting[:count]
        return count

    def rest(self) -> None:
        """Let go of all that was read ahead. A later step reads it again."""
        self._lists, self._waiting = self._entries_after(self.last), []

    def apply_part(self, count: int) -> None:
        """End the replay with the first commands of the next entry. Raises BadBackup."""
        entry = self.following()
        if entry is None:
            raise BadBackup(f"entry {self.last.entry + 1} is not archived")
        commands, databases = parse_commands(entry.payload) if kind_of(entry) == KIND_BATCH else ((), [])
        if count >= len(commands):
            raise BadBackup(f"entry {entry.index} has no command {count}")
        spans, counts = parse_spans(entry.payload), parse_counts(entry.payload)
        body = Body(list(commands)[:count], databases[:count], PACKED_BYTES_MAX, spans, lambda _: counts)
        self._waiting = [replace(entry, payload=body.payload(*read_header(entry.payload)[1:]))]
        self.step(lambda _entry: True)

    def _apply_long(self, entry: Entry) -> None:
        applier = self._applier
        later = chain(self._waiting, chain.from_iterable(self._entries_after(Stamp.of(self._waiting[-1]))))
        verdicts = (verdict_in(each, entry.index) for each in later)
        verdict = next((each for each in verdicts if each is not None), None)
        if verdict is None:
            raise BadBackup(f"the archive lacks the outcome of the long command in entry {entry.index}")
        write = applier.long_write(entry)
        if verdict is Verdict.KEEP:
            run = applier.machine.begin_long(write)
            applier.keep_long(entry, run, 0.0)
            run.close()
        else:
            applier.drop_long(entry, write, verdict, 0.0)
