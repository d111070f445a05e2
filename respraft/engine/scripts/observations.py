"""What the client's node must know of nested commands: read keys, ACL denials and destructive commands.

Observations never influence the state. A node collects them only if it wants them (`effects.py`).
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from respraft.engine.acl.rules import Denial
from respraft.engine.catalog.definition import DESTRUCTIVE

KEY_BYTES_MAX: Final = 4 << 20
"""Memory for the keys that one script or transaction has read. Above it, it may have read any key."""

KEY_OVERHEAD_BYTES: Final = 100

DENIALS_MAX: Final = 128
"""Different denials that are noted for one command, and different destructive commands."""

LOGGED_BYTES_MAX: Final = 1024
"""ACL LOG has only the beginning of a longer key, channel or user name, because clients choose them."""


class Denied(NamedTuple):
    """A nested command that ACL rules have forbidden."""

    reason: str
    object: bytes
    in_script: bool
    command: bytes


@dataclass(slots=True)
class Observations:
    """Those of one command of a client."""

    keys: dict[bytes, tuple[int, int]] | None = field(default_factory=dict)
    """What its nested commands have read, in order. Each key has `Effects.changes_by` at its first and its
    last read. None: too many to note."""
    denials: dict[Denied, int] = field(default_factory=dict)
    """With how often each has happened."""
    key_bytes: int = 0
    destroyed: dict[tuple[bytes, tuple[bytes, ...], int, int], None] = field(default_factory=dict)
    """Name, shown arguments, database and log entry of each destructive command."""

    def destroy(self, name: bytes, args: list[bytes], database: int, index: int) -> None:
        """Note that a command of `DESTRUCTIVE` has run."""
        words = args[name.count(b"|") + 1 :][: DESTRUCTIVE[name]]
        if len(self.destroyed) < DENIALS_MAX or all(each[0] != name for each in self.destroyed):
            self.destroyed[name, tuple(words), database, index] = None

    def read(self, keys: Iterable[bytes], changes: int) -> None:
        """Note keys that are read after so many effects of the command."""
        for key in keys:
            if self.keys is None:
                return
            earlier = self.keys.get(key)
            self.keys[key] = changes if earlier is None else earlier[0], changes
            if earlier is None:
                self.key_bytes += len(key) + KEY_OVERHEAD_BYTES
                if self.key_bytes > KEY_BYTES_MAX:
                    self.keys = None

    def deny(self, denial: Denial, command: bytes, *, in_script: bool) -> None:
        """Note that a nested command is forbidden."""
        denied = Denied(denial.reason, denial.object[:LOGGED_BYTES_MAX], in_script, command)
        if denied in self.denials or len(self.denials) < DENIALS_MAX:
            self.denials[denied] = self.denials.get(denied, 0) + 1
