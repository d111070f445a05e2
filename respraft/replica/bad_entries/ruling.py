"""What nodes store and log about an entry that may have crashed a node. `suspects.py` has the protocol."""

import enum
from collections.abc import Sequence
from typing import Annotated, Final, Protocol

import msgspec
from msgspec import Meta

from respraft.raft.message import Count, Index, Term

NAME_LENGTH_MAX: Final = 100
"""Longer names of commands, users and keys are cut."""

INDEX_NAME_BYTES_MAX: Final = 1024

KEYS_MAX: Final = 1024
"""Of a command with more keys, the first ones count."""


class Ruling(enum.IntEnum):
    """What becomes of a suspect entry. The log has these numbers."""

    KEEP = 1
    DROP = 2
    """Every member has promised, and none can have shown the result."""
    SKIP = 3
    """An operator has dropped it without that proof."""


class Blame(msgspec.Struct, array_like=True, frozen=True):
    """The part of an entry that a worker is running. Only the state machine gives it a meaning."""

    command: Annotated[str, Meta(max_length=NAME_LENGTH_MAX)] = ""
    """Its name. Empty: the worker is outside of a command."""
    user: Annotated[str, Meta(max_length=NAME_LENGTH_MAX)] = ""
    kind: Annotated[str, Meta(max_length=NAME_LENGTH_MAX)] = ""
    """What similar commands have in common: the name, or the script."""
    digest: Count = 0
    """Of its arguments."""
    is_upkeep: bool = False
    database: Count = 0
    index: Annotated[bytes, Meta(max_length=INDEX_NAME_BYTES_MAX)] = b""
    """The search index of the upkeep. Empty: it is expiry."""
    key: Annotated[bytes, Meta(max_length=NAME_LENGTH_MAX)] = b""
    keys: Annotated[tuple[Count, ...], Meta(max_length=KEYS_MAX)] = ()
    """Digests of the keys of the command. Empty: they are unknown."""
    is_fatal: bool = False
    """The workers have taken their node along."""

    @property
    def work(self) -> str:
        """The command or the upkeep. It has no key, because anybody may see it."""
        if self.is_upkeep:
            name = self.index[:NAME_LENGTH_MAX].decode("utf-8", "replace")
            return f"upkeep of the index {name}" if name else "expiry"
        return self.command if self.kind == self.command else f"{self.command} of {self.kind}"


class Mark(msgspec.Struct, frozen=True):
    """A node's note that it runs an entry only in a worker."""

    index: Index
    term: Term
    may_have_shown: bool
    has_hung: bool = False
    """The watchdog has ended this node in it."""
    promise: Blame | None = None
    """Where the worker was when the node promised to show no result before a ruling. None: it has not."""


class Death(msgspec.Struct, frozen=True, omit_defaults=True):
    """Work in which a process of a node has ended: an entry, or a read (`deaths.py`)."""

    unix_ms: Count
    """When the next process has started."""
    entry: Index = 0
    term: Term = 0
    kind: Annotated[str, Meta(max_length=NAME_LENGTH_MAX)] = ""
    key: Count = 0
    """This and `kind` are as in a `Blame`."""
    in_worker: bool = False
    is_crash: bool = False
    """Otherwise the process was killed."""


class Trace(Protocol):
    """Where a worker says what it runs, so that the node knows it after a hang or a crash. It can be
    pickled."""

    def write(self, blame: Blame | None) -> None:
        """Replace the content. None: the worker is not in the entry."""
        ...

    def read(self) -> Blame | None: ...

    def progress(self) -> int:
        """Return a number that changes with each `write`."""
        ...


class MarkStore(Protocol):
    @property
    def trace(self) -> Trace: ...

    def load(self) -> Sequence[Mark]: ...

    def save(self, marks: Sequence[Mark]) -> None:
        """Replace all marks, durably. Raises StorageFailed."""
        ...

    def load_deaths(self) -> Sequence[Death]: ...

    def save_deaths(self, deaths: Sequence[Death]) -> None:
        """Replace all deaths, if that is possible. No safety depends on them."""
        ...
