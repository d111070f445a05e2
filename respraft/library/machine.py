"""The base class of state machines, which users of the library write.

    class Counter(respraft.Machine):
        value = 0

        def apply(self, command, context):
            self.value += int(command)
            return self.value

Every node has one such object. Every committed command is applied to each of them, in the same order. The
nodes have the same state only if the state machine follows these rules:

* **Deterministic**: the result of `apply` depends only on the state machine, the command and the context. Use
  `context.time_ms` instead of a clock, and `context.random` instead of `random`. Use no I/O. Do not iterate
  over a set: its order differs between nodes.
* **Complete**: `snapshot` yields the whole state. Anything else is lost at a restart.
* **Fast**: a command takes a few milliseconds at most. The node does nothing else meanwhile.
* **Reads change nothing.**

If a command raises an exception, it changes nothing, on any node. Raise `CommandError` before you change
anything: that costs nothing. After any other exception the node restores the state from a snapshot
(`adapter.py`). A MemoryError stops the node, because it may occur on this node only.

`commands.py` turns methods into commands for Redis clients.
"""

import copy
import random
from collections.abc import Iterable
from typing import Any, ClassVar, Final, Self

from respraft.library.attributes import encode_state, restore_state, take_defaults
from respraft.library.commands import DECLARED, OwnCommand
from respraft.library.errors import CommandError

PIECE_BYTES: Final = 1 << 20
"""Size of the pieces that the default `snapshot` yields."""


class Context:
    """The index, the time and the random numbers for a command."""

    __slots__ = ("_draws", "_seed", "index", "time_ms")

    def __init__(self, index: int, time_ms: int, seed: int | None) -> None:
        self.index: int = index
        """For a write, the index of its log entry. Several commands may share an entry. For a read, the index
        of the last applied entry."""
        self.time_ms: int = time_ms
        """The current time in milliseconds since 1970. For a write it is the time of the log, which never
        decreases. For a read it may be later, by the clock of this node."""
        self._seed = seed
        self._draws: random.Random | None = None

    @property
    def random(self) -> random.Random:
        """Random numbers. For a write they are the same on every node."""
        if self._draws is None:
            self._draws = random.Random(self._seed)
        return self._draws


class Machine:
    """The base class of state machines. Its attributes are the state. Override the methods that you need."""

    own_commands: ClassVar[tuple[OwnCommand, ...]] = ()
    """The methods that are Redis commands, sorted by name."""

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        found = {each.spec.name: each for each in cls.own_commands}
        for value in vars(cls).values():
            declared = getattr(value, DECLARED, None)
            if isinstance(declared, OwnCommand):
                found[declared.spec.name] = declared
        cls.own_commands = tuple(found[name] for name in sorted(found))

    def __new__(cls, *_arguments: Any, **_options: Any) -> Self:
        """Return a state machine with its own copy of each mutable class attribute (`attributes.py`)."""
        machine = super().__new__(cls)
        take_defaults(machine)
        return machine

    def apply(self, command: bytes, context: Context) -> Any:
        """Execute a command. The caller of `write` gets a copy of the return value.

        Args:
            command: The argument of `write`. The state machine defines its format.
            context: Index, time and random numbers.

        Raises:
            CommandError: The state machine refuses the command, and has changed nothing.
        """
        raise CommandError("this machine has no apply() method")

    def read(self, query: bytes, context: Context) -> Any:
        """Answer a query. The caller of `read` gets a copy of the return value. Change nothing.

        The default returns a copy of the attribute that the query names.

        Raises:
            CommandError: The state machine refuses the query.
        """
        name = query.decode("utf-8", "replace")
        value = None if name.startswith("_") else getattr(self, name, None)
        if value is None or callable(value):
            raise CommandError(f"this machine has no attribute {name!r}")
        return copy.deepcopy(value)

    def snapshot(self) -> Iterable[bytes]:
        """Yield the whole state, in pieces of a few MiB at most.

        The default stores all attributes. They may contain None, bool, int of 64 bits, float, str and bytes,
        and lists and dicts of those. If two attributes share an object, each gets its own copy in `restore`.
        Slots, and attributes with a mutable default in the class, may contain more (docs/library.md).

        Raises:
            TypeError: An attribute contains anything else. Override `snapshot` and `restore` then.
        """
        state = encode_state(self)
        for start in range(0, len(state), PIECE_BYTES):
            yield state[start : start + PIECE_BYTES]

    def restore(self, pieces: Iterable[bytes]) -> None:
        """Replace the whole state by that of a snapshot. The pieces have the same order as in `snapshot`.

        The node calls this at a start, and after a command has raised an exception. The state may be
        inconsistent then.
        """
        restore_state(self, b"".join(pieces))
