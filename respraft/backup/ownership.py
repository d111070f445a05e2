"""Decides whether a node owns the backups under its name, or runs on a cloned or rolled-back disk.

A cloned or rolled-back cluster has the origin of the original, and so the same history (`points.py`). To tell
them apart, a node leaves a *mark* in the backup directory at each start and before each backup. Its data
directory remembers the mark first (`Memory`).

Invariants, which `python -m tests.simulation --restores` checks:

1. **One history has the entries of one log.** A node that finds an entry that its log cannot have, or a mark
   with its id that it never wrote, begins a *branch*: a history with a new name. The other members follow it.
   The origin stays.
2. **A node marks, looks again, and only then writes.** So of two that start together, one sees the other.
3. **A running original keeps its history.** It may have written nothing since its disk was copied. So a node
   that may be such a copy *asks* and waits, and the original objects with a new mark.
4. **Nothing is deleted while the operator owes an answer**: for a branch on both sides, since neither can
   prove that it is the original, or for a newest backup that is out of sight.
5. **A node in another place deletes only what it has written there**, until the operator answers. It cannot
   tell a move from a copy whose original is down (`place.py`).

No clock decides about a branch. `services/backups/ownership_check.py` does the I/O.
"""

import re
from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from respraft.backup.catalog import Saved
from respraft.backup.log_archive import BEGINNING
from respraft.backup.place import Place, announcing, difference
from respraft.backup.points import Stamp
from respraft.raft.message import Index, NodeId

REMEMBERED_MAX: Final = 64
"""Of marks, and of entries."""

ACCEPTED_MAX: Final = 10_000

SAVED_MAX: Final = 1000
"""A process recognizes so many of its last backups."""

_PREFIX: Final = ".witness"
_NAME: Final = "([0-9a-f]{16})"
_NUMBER: Final = "([0-9]{1,18})"
_MARK: Final = re.compile(
    rf"{re.escape(_PREFIX)}-{_NAME}-{_NAME}-{_NUMBER}-{_NUMBER}-{_NUMBER}-{_NUMBER}-{_NAME}(\.ask)?"
)


class Mark(NamedTuple):
    """A file with the node's peer address. Nodes go by its name, which cold storage does not hide."""

    serial: int
    """Above that of each earlier mark of the node."""
    trunk: str
    """The first history of the origin."""
    history: str
    node_id: NodeId
    stamp: Stamp
    """An entry that the node had applied."""
    nonce: str
    asks: bool = False

    @property
    def prefix(self) -> str:
        """Of the names of all marks of this node and history."""
        return f"{_PREFIX}-{self.trunk}-{self.history}-{self.node_id}-"

    @property
    def name(self) -> str:
        kind = ".ask" if self.asks else ""
        return f"{self.prefix}{self.serial}-{self.stamp.time_ms}-{self.stamp.entry}-{self.nonce}{kind}"

    def has_kin(self, names: Iterable[str]) -> bool:
        return any(name.startswith(self.prefix) for name in names)

    @classmethod
    def named(cls, name: str) -> Mark | None:
        if not (found := _MARK.fullmatch(name)):
            return None
        node_id, serial, time_ms, index = map(int, found.group(3, 4, 5, 6))
        return cls(serial, found[1], found[2], node_id, Stamp(time_ms, index), found[7], bool(found[8]))


class Memory(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a data directory knows of its backups. It must be durable before the node acts on it."""

    trunk: str
    history: str
    branchings: int = 0
    """How often the cluster has begun a branch."""
    directory: str = ""
    home: str = ""
    """The boot and the data directory of the process that wrote the last mark. Empty after a clean stop."""
    marks: tuple[Mark, ...] = ()
    entries: tuple[Stamp, ...] = ()
    """From the node's starts, where two logs can part. They outlast log compaction."""
    backup: str = ""
    """The name of its newest backup."""
    missing: str = ""
    """The name of a newest backup that has gone out of sight."""
    branches: tuple[str, ...] = ()
    """Those that have a mark in the directory."""
    later: str = ""
    """The highest `Sight.later` so far."""
    namesakes: tuple[str, ...] = ()
    """Each `Sight.namesake` so far."""
    successor: str = ""
    """One that has appeared while this node was down. So these disks are from before a restore."""
    accepted: tuple[str, ...] = ()
    place: Place = {}
    """Of the last start. Empty up to 0.7.0."""
    arrived: Stamp | None = None
    """What the node had applied when it first ran there. All that it has saved there has this entry."""
    moved: str = ""
    """How the place before differs, until the operator answers."""
    inherits: bool = False
    """The directory has files that were saved in that place."""


class Sight(NamedTuple):
    """What a node has seen in the backup directory."""

    began_s: float
    names: Collection[str]
    backups: Sequence[Saved]
    """Of this node and history, the oldest one first."""
    ends: Sequence[Stamp]
    """The last entry in each node's archive of this history."""
    may_have_expired: bool = False
    """The remembered backup is so old that a lifecycle rule may have deleted it."""
    later: str = ""
    """The last backup of another history with this node's names, if it is later than the node's own."""
    namesake: str = ""
    """Its history, if it can be read, and has another origin but this node's address."""
    began_empty: bool = False
    """That one is of an empty start that nobody has accepted. The return of the disks undoes it."""
    other_peer: str = ""
    """The address in the newest backup, if an older release has made it at another one."""
    has_older: bool = False
    """This node's backups or archive begin before `Memory.arrived`."""
    older_peer: str = ""
    """The address in the last such backup that can be read."""

    @property
    def marks(self) -> list[Mark]:
        return sorted(filter(None, map(Mark.named, self.names)))


class OwnLog(NamedTuple):
    base: Stamp
    applied: Stamp
    has: Callable[[int, Index], bool]
    """Tells whether an entry with this time and index is there."""
    is_current: bool
    """A read barrier has passed since the sight. So no member had applied more than this node has now."""
    is_replicated: bool


class Act(Enum):
    WAIT = auto()
    BRANCH = auto()
    ASK = auto()
    MARK = auto()
    WRITE = auto()


class BackupOwnership:
    """Decides for one process."""

    def __init__(self, memory: Memory, node_id: NodeId, directory: str, home: str, patience_s: float) -> None:
        """`patience_s` is longer than a running node writes without a look at the directory."""
        if memory.directory != directory:  # The operator has chosen another one, with or without the files.
            memory = replace(memory, directory=directory, backup="", missing="")
        self.memory = memory
        self.mark: Mark | None = None
        """The last one that this process has written."""
        self.evidence = ""
        """Why it has decided on a branch."""
        self._node_id = node_id
        self._was_down = bool(memory.backup)  # It has used this directory, and not looked since.
        self._home = home
        self._patience_s = patience_s
        self._inherited: set[Mark] | None = None  # Unknown at the first sight, but harmless.
        self._answered: set[Mark] = set()
        self._unwritten: Mark | None = None
        self._asked_s: float | None = None
        self._has_right = False
        self._saved = deque[Stamp](maxlen=SAVED_MAX)  # The entry of its arrival, and the last of each backup.

    @property
    def unanswered(self) -> list[str]:
        """The branches that the operator has not accepted, its own one included."""
        memory = self.memory
        return sorted(
            {memory.history, memory.successor, *memory.branches} - {"", memory.trunk, *memory.accepted}
        )

    @property
    def is_in_conflict(self) -> bool:
        return bool(self.unanswered or self.memory.missing)

    @property
    def prunes_since(self) -> Stamp:
        """The files from before this entry may be those of an original."""
        return self.memory.arrived if self.memory.moved and self.memory.arrived else BEGINNING

    def arrive(self, place: Place, applied: Stamp) -> None:
        """Note where this process runs. A read barrier has passed, so `applied` is behind all copied data."""
        memory = self.memory
        if moved := difference(memory.place, place):
            memory = replace(memory, arrived=None, moved=moved, inherits=bool(memory.backup))
        known = {key: value or memory.place.get(key, "") for key, value in place.items()}
        self.memory = replace(memory, place=known, arrived=memory.arrived or applied)
        self._saved.append(applied)

    def will_save(self, last: Stamp) -> None:
        """Note the last entry of a backup that this process is about to write."""
        self._saved.append(last)

    def remember(self, entries: Iterable[Stamp]) -> None:
        known = sorted({*self.memory.entries, *entries})[-REMEMBERED_MAX:]
        self.memory = replace(self.memory, entries=tuple(known))

    def accept(self) -> None:
        """Take the operator's answer."""
        self.learn_answers(self.unanswered)
        self.memory = replace(self.memory, missing="")
        if self.memory.inherits:
            self.memory = replace(self.memory, arrived=BEGINNING, moved="", inherits=False)

    def learn_answers(self, branches: Iterable[str]) -> None:
        accepted = tuple(dict.fromkeys([*self.memory.accepted, *branches]))
        self.memory = replace(self.memory, accepted=accepted[-ACCEPTED_MAX:])

    def follow(self, branchings: int, history: str) -> bool:
        """Go on in a branch if it outranks the present history. All members thus end in the same one."""
        memory = self.memory
        if (branchings, history) <= (memory.branchings, memory.history) or not branchings:
            return False
        self.memory = replace(
            memory, history=history, branchings=branchings, entries=(), backup="", missing="", inherits=False
        )
        self.mark = self._inherited = self._unwritten = self._asked_s = None
        self._has_right = False
        return True

    def stop(self) -> None:
        """A copy that is made from now on need not ask: the next start leaves a mark that it lacks."""
        if self.mark is not None:
            self.memory = replace(self.memory, home="")

    def stamps_in(self, sight: Sight) -> list[Stamp]:
        """Return the entries that the log must have. Old ones may be of an accident before 0.7.0."""
        marked = [each.stamp for each in sight.marks if each.history == self.memory.history and not each.asks]
        stamps = sorted([*marked, *sight.ends, *[each.point.last for each in sight.backups]])
        since = min([*self.memory.entries[:1], *stamps[-1:]], default=Stamp(0, 0))
        return [each for each in stamps if each >= since and each.entry]

    def decide(self, sight: Sight, log: OwnLog, *, has_guide: bool) -> Act:
        """`has_guide`: another member knows under which history the cluster saves."""
        trunk, stamps, own = self.memory.trunk, self.stamps_in(sight), self._own_marks(sight)
        branches = {each.history for each in sight.marks if each.trunk == trunk} - {trunk}
        self.memory = replace(self.memory, branches=tuple(sorted(branches)))
        self._note_older(sight)
        if foreign := [each for each in stamps if self._is_foreign(each, log)]:
            return self._branch(f"has an entry {foreign[-1].entry} that this cluster's log does not have")
        if self.mark is None and any(each > log.applied and not log.has(*each) for each in stamps):
            return Act.WAIT
        if self._strangers(own, log) or self._has_strange_backup(sight):
            return self._branch(f"is also used by another node {self._node_id} of this cluster")
        if branches and not (has_guide or self.memory.marks or self.memory.branchings or sight.backups):
            return self._branch("has several branches of this cluster, and no member knows which is its own")
        if sight.other_peer and not (has_guide or own or self.memory.marks):
            return self._branch(f"was last used from {sight.other_peer}, by a release that cannot object")
        self._compare_backups(sight)
        self._note_namesake(sight)
        if self.mark in own:
            return Act.MARK if any(each.asks for each in set(own) - self._answered) else Act.WRITE
        if self.mark is not None:  # It has expired, or this is another directory.
            self.doubt()
        if not self._has_right and self._may_be_copy([each for each in own if not each.asks]):
            if self._asked_s is None:
                return Act.ASK
            if sight.began_s < self._asked_s + self._patience_s:
                return Act.WAIT
        self._has_right = True
        return Act.MARK

    def new_mark(self, sight: Sight, stamp: Stamp, nonce: str, *, asks: bool) -> Mark:
        """Remember the next mark. One that could not be written is tried again."""
        memory, mark = self.memory, self._unwritten
        if mark is None or mark.asks != asks or mark.name in sight.names:
            serial = 1 + max([each.serial for each in (*memory.marks, *self._own_marks(sight))], default=0)
            mark = Mark(serial, memory.trunk, memory.history, self._node_id, stamp, nonce, asks)
        marks = sorted({*memory.marks, mark, *(() if asks else self._inherited or ())})[-REMEMBERED_MAX:]
        self.memory = replace(memory, marks=tuple(marks), home=memory.home if asks else self._home)
        self._unwritten = mark
        return mark

    def wrote(self, mark: Mark, sight: Sight, now_s: float) -> None:
        self._unwritten = None
        if mark.asks:
            self._asked_s = now_s
        else:
            self.mark, self._answered = mark, set(self._own_marks(sight))

    def doubt(self) -> None:
        """Decide anew whether to ask, because the directory is not the one of the last sight."""
        self.mark, self._asked_s, self._has_right = None, None, False

    def outdated(self, sight: Sight) -> list[Mark]:
        """Return the marks that the present one replaces. One of another history may be the original's."""
        known = [each for each in self.memory.marks if each != self.mark and each.name in sight.names]
        known = [each for each in known if each.stamp >= self.prunes_since]
        return [each for each in known if each.asks or each.history == self.memory.history]

    def _branch(self, evidence: str) -> Act:
        self.evidence = evidence
        return Act.BRANCH

    def _own_marks(self, sight: Sight) -> list[Mark]:
        return [m for m in sight.marks if (m.history, m.node_id) == (self.memory.history, self._node_id)]

    def _is_foreign(self, stamp: Stamp, log: OwnLog) -> bool:
        """Tell whether an entry is certainly of another log."""
        if log.has(*stamp):
            return False
        if stamp.entry > log.base.entry and (stamp.entry <= log.applied.entry or log.is_current):
            return True
        return any(_exclude(stamp, each) for each in (*self.memory.entries, log.base, log.applied))

    def _strangers(self, own: Sequence[Mark], log: OwnLog) -> set[Mark]:
        """Return the marks of another process with this id.

        The disk of one member may be older than its marks. That is harmless if the others have kept the log.
        """
        known = self.memory.marks
        first = known[0].serial if known else 0
        unknown = {each for each in own if each.serial >= first and not each.asks} - set(known)
        if self._inherited is None:
            self._inherited = {m for m in unknown if log.is_replicated or not known or log.has(*m.stamp)}
        return unknown - self._inherited

    def _has_strange_backup(self, sight: Sight) -> bool:
        """Tell whether another process has saved since this one began. Its mark may be gone."""
        others = {each.point.last for each in sight.backups}.difference(self._saved)
        return bool(self._saved) and any(each > self._saved[0] for each in others)

    def _may_be_copy(self, listed: Sequence[Mark]) -> bool:
        """The lock of the data directory proves that an earlier process in the same home has ended."""
        last = [each for each in self.memory.marks if not each.asks][-1:]
        return bool(listed) and (self.memory.home not in ("", self._home) or listed[-1] not in last)

    def _note_older(self, sight: Sight) -> None:
        """Without a remembered place, as after an upgrade, the address in a backup is the only evidence."""
        memory = self.memory
        if memory.arrived != BEGINNING:  # The sight may be from before the answer.
            moved = memory.moved or difference(announcing("peer", sight.older_peer), memory.place)
            self.memory = replace(memory, moved=moved, inherits=bool(moved) and sight.has_older)

    def _note_namesake(self, sight: Sight) -> None:
        """One that appears while this node runs is on another host, as with loopback addresses."""
        memory, name = self.memory, sight.namesake
        if name and name not in memory.namesakes:
            is_new = self._was_down and sight.later > memory.later and not sight.began_empty
            successor = name if is_new else memory.successor
            namesakes = (*memory.namesakes, name)[-REMEMBERED_MAX:]
            self.memory = replace(memory, namesakes=namesakes, successor=successor)
        self.memory, self._was_down = replace(self.memory, later=max(memory.later, sight.later)), False

    def _compare_backups(self, sight: Sight) -> None:
        """Only the newest backup counts, because a lifecycle rule deletes the older ones."""
        memory, newest = self.memory, sight.backups[-1] if sight.backups else None
        missing, is_listed = memory.missing, memory.backup in sight.names
        if missing in sight.names:  # The mount is back.
            missing = ""
        elif not missing and not is_listed:
            # Only an older release, or a process that this disk has forgotten, saves without a mark.
            is_pruned = newest is not None and all(newest.point.last > each.stamp for each in memory.marks)
            missing = "" if is_pruned or (sight.may_have_expired and not newest) else memory.backup
        backup = newest.file.name if newest else memory.backup if is_listed else ""
        self.memory = replace(memory, backup=backup, missing=missing)


def _exclude(one: Stamp, other: Stamp) -> bool:
    """Tell whether no log can have both entries. The times in a log never fall."""
    earlier, later = sorted((one, other))
    return earlier != later and earlier.entry >= later.entry
