"""The log of a model server: entries, snapshots, and the configurations in them.

"§6" means the Raft paper, and "§D4.1" means Ongaro's dissertation, as in `model.py`.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass

# --- Configurations (§6, §D4) ------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Configuration:
    """The members. During joint consensus, `old_voters` is C-old, and `voters` is C-new."""

    voters: frozenset[int]
    old_voters: frozenset[int] = frozenset()
    learners: frozenset[int] = frozenset()  # non-voting members (§D4.2.1)

    def has_quorum(self, servers: Iterable[int]) -> bool:
        """Return True if the servers are a majority; in joint consensus, a majority of both sets."""
        present = set(servers)
        sets = [self.voters, self.old_voters] if self.old_voters else [self.voters]
        return all(2 * len(voters & present) > len(voters) for voters in sets)

    def may_become(self, new: Configuration) -> bool:
        """Return True if each majority of this configuration overlaps with each majority of the new one."""
        if self.old_voters:  # C-old,new is followed by C-new
            return not new.old_voters and new.voters == self.voters
        if new.old_voters:  # C-old is followed by C-old,new
            return new.old_voters == self.voters
        return len(self.voters ^ new.voters) <= 1  # one server at a time (§D4.1)


# --- The log -----------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Entry:
    """An entry of the log. An entry with a configuration takes effect when a server appends it (§6)."""

    term: int
    value: Hashable = None
    configuration: Configuration | None = None


class Log:
    """The entries after `base_index`. A snapshot has replaced the entries up to there (§7)."""

    def __init__(self, configuration: Configuration, base_index: int = 0, base_term: int = 0) -> None:
        self.base_index = base_index
        self.base_term = base_term
        self.entries: list[Entry] = []
        self._configurations = [(base_index, configuration)]

    @property
    def last_index(self) -> int:
        return self.base_index + len(self.entries)

    @property
    def last_term(self) -> int:
        return self.entries[-1].term if self.entries else self.base_term

    @property
    def configuration(self) -> Configuration:
        """The latest configuration in the log, whether it is committed or not (§6)."""
        return self._configurations[-1][1]

    @property
    def configuration_index(self) -> int:
        return self._configurations[-1][0]

    def term(self, index: int) -> int | None:
        """Return the term of an entry, or None if the log does not have it, or no longer has it."""
        if index == self.base_index:
            return self.base_term
        return (
            self.entries[index - self.base_index - 1].term
            if self.base_index < index <= self.last_index
            else None
        )

    def has(self, index: int, term: int | None) -> bool:
        """Return True if the log has this entry. What a snapshot replaced is committed, so it is the same."""
        return index < self.base_index or (index <= self.last_index and self.term(index) == term)

    def between(self, after: int, last: int) -> list[Entry]:
        return self.entries[after - self.base_index : last - self.base_index]

    def append(self, entry: Entry) -> None:
        self.entries.append(entry)
        if entry.configuration is not None:
            self._configurations.append((self.last_index, entry.configuration))

    def remove_after(self, index: int) -> None:
        del self.entries[index - self.base_index :]
        while self._configurations[-1][0] > index:
            self._configurations.pop()

    def compact(self, index: int) -> None:
        term = self.term(index)
        assert term is not None
        del self.entries[: index - self.base_index]
        self.base_index, self.base_term = index, term
        while len(self._configurations) > 1 and self._configurations[1][0] <= index:
            self._configurations.pop(0)

    def copy(self) -> Log:
        copy = Log(self._configurations[0][1], self.base_index, self.base_term)
        copy.entries = self.entries.copy()
        copy._configurations = self._configurations.copy()
        return copy

    def configurations_after(self, index: int) -> list[Configuration]:
        """Return the configuration at this index, and all later ones."""
        return [
            self.configuration_at(index),
            *[each for since, each in self._configurations if since > index],
        ]

    def configuration_at(self, index: int) -> Configuration:
        """Return the configuration that a snapshot at this index contains (§7)."""
        return next(each for since, each in reversed(self._configurations) if since <= index)
