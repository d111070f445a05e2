"""The base class of state machines, which users of the library write.

    class Counter(respraft.Machine):
        value = 0

        @respraft.write
        def add(self, context: respraft.Context, amount: int) -> int:
            self.value += amount
            return self.value

Every node has one such object. Every committed command is applied to each of them, in the same order. The
nodes have the same state only if the state machine follows these rules:

* **Deterministic**: the result of a write depends only on the state machine, the command and the context. Use
  `context.time_ms` instead of a clock, and `context.random` instead of `random`. Use no I/O. Do not iterate
  over a set: its order differs between nodes.
* **Complete**: `snapshot` yields the whole state. Anything else is lost at a restart.
* **Fast**: a command takes a few milliseconds at most. The node does nothing else meanwhile.
* **Reads change nothing.**

If a command raises an exception, it changes nothing, on any node. Raise `CommandError` before you change
anything: that costs nothing. After any other exception the node restores the state from a snapshot
(`adapter.py`). A MemoryError in a write stops the node, because it may occur on this node only.

`declarations.py` has the decorators, and `commands.py` turns methods into commands for Redis clients.
"""

import copy
import dataclasses
import inspect
import random
from collections.abc import Iterable
from typing import Any, ClassVar, Final, Self

from respraft.library.attributes import encode_state, restore_state, take_defaults
from respraft.library.commands import DECLARED, OwnCommand
from respraft.library.declarations import KIND, check_versions, marked
from respraft.library.errors import CommandError

PIECE_BYTES: Final = 1 << 20
"""Size of the pieces that the default `snapshot` yields."""


class Context:
    """The index, the time, the version and the random numbers for a command."""

    __slots__ = ("_draws", "_seed", "index", "time_ms", "version")

    def __init__(self, index: int, time_ms: int, seed: int | None = 0, version: int = 1) -> None:
        """Make one yourself to call a method in a unit test. `seed` is that of `random`."""
        self.index: int = index
        """For a write, the index of its log entry. Several commands may share an entry. For a read, the index
        of the last applied entry."""
        self.time_ms: int = time_ms
        """The current time in milliseconds since 1970. For a write it is the time of the log, which never
        decreases. For a read it may be later, by the clock of this node."""
        self.version: int = version
        """The version that the cluster uses. It is below that of the class until all members have this
        one."""
        self._seed = seed
        self._draws: random.Random | None = None

    def __repr__(self) -> str:
        return f"Context(index={self.index}, time_ms={self.time_ms}, version={self.version})"

    @property
    def random(self) -> random.Random:
        """Random numbers. For a write they are the same on every node."""
        if self._draws is None:
            self._draws = random.Random(self._seed)
        return self._draws


class Machine:
    """The base class of state machines. Its attributes are the state.

    Declare methods with `write` and `read`, or override `apply` and `read` to get bytes.

    `class Bank(Machine, version=2)` declares that behaviour has changed; the default is 1. The code must
    behave as each earlier version did while `context.version` names that one. With `oldest_version=2` it
    need not, and the node refuses an older state. A subclass inherits both numbers.
    """

    # Only `own_commands` is public: programs may use any other name.
    __code_version__: ClassVar[int] = 1
    __oldest_version__: ClassVar[int] = 1
    __declared__: ClassVar[bool] = False

    own_commands: ClassVar[tuple[OwnCommand, ...]] = ()
    """The methods that are Redis commands, sorted by name."""

    def __init_subclass__(
        cls, *, version: int | None = None, oldest_version: int | None = None, **options: Any
    ) -> None:
        super().__init_subclass__(**options)
        cls.__code_version__ = cls.__code_version__ if version is None else version
        cls.__oldest_version__ = cls.__oldest_version__ if oldest_version is None else oldest_version
        check_versions(cls, cls.__code_version__, cls.__oldest_version__)
        for method in (cls.apply, cls.restore):
            if inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method):
                raise TypeError(
                    f"{method.__qualname__} must not be async: a node does not await it. Do I/O outside the "
                    "state machine"
                )
        typed = marked(cls, KIND)
        cls.__declared__ = bool(typed) or cls.__code_version__ > 1
        found = {each.spec.name: each for each in cls.own_commands}
        for name, each in found.items():
            if each.function.__name__ in typed:  # Redis clients get the same method as `call`.
                found[name] = dataclasses.replace(each, function=getattr(cls, each.function.__name__))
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
        value = ... if name.startswith("_") else getattr(self, name, ...)
        if value is ... or callable(value):
            raise CommandError(f"this machine has no attribute {name!r}")
        return copy.deepcopy(value)

    def snapshot(self) -> Iterable[bytes]:
        """Yield the whole state, in pieces of a few MiB at most.

        The default stores all attributes. They may contain what a typed method can take, the containers of
        `collections`, and objects of your own classes. Objects that are shared stay shared.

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
